require "logger"
require "sinatra"
require_relative "jobs"

LOGGER = Logger.new($stdout)

set run: false, bind: "127.0.0.1", port: 8000, server: "webrick", logging: false, server_settings: { AccessLog: [] }
use Sentry::Rack::CaptureExceptions

get "/label" do
  Shop::Order.new(params[:customer], params[:missing]).label
end

post "/cart" do
  "#{Integer(params[:quantity])} added"
end

get "/vat" do
  "#{Shop::VAT.fetch(params[:country])} %"
end

post "/pay" do
  Shop::Order.new(params[:customer]).charge
end

post "/reserve" do
  Shop.reserve(params[:product])
rescue RuntimeError => e
  LOGGER.error(e)
  Sentry.capture_exception(e)
  409
end

post "/groups/sync" do
  LOGGER.error("Cannot sync the group '#{params[:group]}' with the directory")
  202
end

post "/reminders" do
  ReminderJob.perform_async(params[:day])
end

post "/invoices" do
  InvoiceJob.perform_async(params[:customer])
end

# By default Sinatra starts at exit, when the SDK has already stopped its worker.
Sinatra::Application.run!
