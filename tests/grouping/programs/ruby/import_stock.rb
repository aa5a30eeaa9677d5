require_relative "shop"

Sentry.init do |config|
  config.send_modules = false
  config.background_worker_threads = 0
end
at_exit { Sentry.capture_exception($!) if $! }

def count_rows(name)
  File.readlines(File.join("uploads", name)).size
end

puts "#{count_rows(ARGV[0])} rows"
