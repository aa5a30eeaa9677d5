require "date"
require "sidekiq"
require "sentry-sidekiq"
require_relative "shop"

$stdout.sync = true
Redis.silence_deprecations = true
Sentry.init { |config| config.send_modules = false }

class ReminderJob
  include Sidekiq::Worker
  sidekiq_options retry: false

  def perform(day)
    logger.info("Reminder set for #{Date.iso8601(day)}")
  end
end

class InvoiceJob
  include Sidekiq::Worker
  sidekiq_options retry: false

  def perform(customer)
    [customer].each { |name| logger.info("Invoice " + name.length) }
  end
end
