# frozen_string_literal: true

# Sidekiq as an application of ../../test_applications.py. This file is both the client and the worker's code.

require "io/wait"
require "sidekiq"
require "sidekiq/api"

# Sidekiq 6.4 uses pipelines in a way that redis-rb 4.8 warns about.
Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)
Sidekiq.logger.level = Logger::WARN

# Pushes the square of a number to a list.
class Square
  include Sidekiq::Worker

  def perform(number)
    Sidekiq.redis { |redis| redis.rpush("squares", number**2) }
  end
end

def next_square
  loop do
    square = Sidekiq.redis { |redis| redis.lpop("squares") }
    return square.to_i if square

    sleep 0.05
  end
end

def with_worker(queue)
  worker = spawn("sidekiq", "--require", File.expand_path(__FILE__), "--queue", queue, "--concurrency", "1", in: File::NULL, out: :err)
  yield
  raise "the worker has ended" if Process.wait(worker, Process::WNOHANG)
ensure
  Process.kill("TERM", worker)
  Process.wait(worker)
end

unless Sidekiq.server?
  $stdout.sync = true
  100.times { |number| Square.set(queue: "backlog").perform_async(number) }
  with_worker("default") do
    (1..).each do |number|
      Square.perform_async(number)
      raise "a wrong result for #{number}" unless next_square == number**2

      puts number
      break if $stdin.wait_readable(0.2)
    end
  end
  raise "jobs were lost" unless Sidekiq::Queue.new("backlog").size == 100

  with_worker("backlog") { 100.times { |number| raise "a wrong result for #{number}" unless next_square == number**2 } }
end
