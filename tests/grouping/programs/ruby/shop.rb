require "sentry-ruby"
require "socket"

module Shop
  VAT = { "DE" => 19, "FR" => 20 }.freeze

  class PaymentError < StandardError; end

  class Order
    def initialize(customer, missing = nil)
      @customer = customer
      @details = { "address" => "Main Street 1", "items" => [] }.except(missing)
    end

    def label
      street = @details["address"].upcase
      "#{@customer}, #{street}: #{@details["items"].size} items"
    end

    def charge
      TCPSocket.open("127.0.0.1", 8443) { |bank| bank.puts(@customer) }
    rescue SystemCallError
      raise PaymentError, "could not charge #{@customer}"
    end
  end

  def self.reserve(product)
    raise "Product #{product} is sold out"
  end
end
