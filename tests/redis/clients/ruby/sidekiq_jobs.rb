# frozen_string_literal: true

# A Sidekiq process runs immediate, scheduled and retried jobs. This file is both the client and the worker's code.

require "securerandom"
require "sidekiq"
require "sidekiq/api"

# Pushes the square of a number to a list. The first attempt for 0 fails.
class Square
  include Sidekiq::Worker

  def perform(results, number)
    Sidekiq.redis do |redis|
      raise "first attempt" if number.zero? && redis.incr("#{results}:attempts") == 1

      redis.rpush(results, number**2)
    end
  end
end

# Returns the block's first true result. The runner ends a job that waits too long.
def await(what)
  warn "waiting for #{what}"
  loop do
    result = yield
    return result if result

    sleep 0.1
  end
end

def check(queue)
  jobs = Square.set(queue: queue)
  10.times { |number| jobs.perform_async(queue, number) }
  jobs.perform_in(0.5, queue, 10)
  await("the failed job") { Sidekiq::RetrySet.new.find { |job| job.queue == queue } }.retry
  await("the worker's heartbeat") { Sidekiq::ProcessSet.new.any? { |process| process["queues"] == [queue] } }
  await("all results") { Sidekiq.redis { |redis| redis.llen(queue) } >= 11 }
  squares = Sidekiq.redis { |redis| redis.lrange(queue, 0, -1) }.map(&:to_i).sort
  raise "wrong results: #{squares}" unless squares == (0..10).map { |number| number**2 }
  raise "jobs are left" unless Sidekiq::Stats.new.queues.fetch(queue).zero?
end

Sidekiq.configure_server do |config|
  # Sidekiq 6 keeps its settings in `options`.
  (config.respond_to?(:[]=) ? config : config.options)[:poll_interval_average] = 0.2
end

unless Sidekiq.server?
  ENV["REDIS_URL"] = "redis://#{ARGV.fetch(0)}:#{ARGV.fetch(1)}"
  queue = "sidekiq-#{SecureRandom.hex(8)}"
  worker = spawn("sidekiq", "--require", File.expand_path(__FILE__), "--queue", queue, "--concurrency", "3")
  begin
    check(queue)
  ensure
    Process.kill("TERM", worker)
    Process.wait(worker)
  end
end
