# Works in steps under a lock that lockd hold renews. Add your own module Report, with more? and write_next(token).
# Each step gets the fencing token, and should send it with its writes.
#
# A step starts only if the lock is certain to last for five more seconds, so no step may take longer. If you raise
# that limit, keep the TTL at least three times as long. With a shorter TTL, there may never be enough time for a step.

def now_ms = Process.clock_gettime(Process::CLOCK_MONOTONIC, :millisecond)

def read_held(hold)
  line = hold.gets
  raise "no lock: #{line}" unless line&.start_with?("held ")
  line.split[1, 2].map(&:to_i)
end

IO.popen(["lockd", "hold", "--ttl", "30s", "-w", "30m", "jobs/report"], "r+") do |hold|
  read_held(hold)
  pid = Process.pid
  while Report.more?
    asked_at = now_ms
    hold.puts
    token, ms = read_held(hold)
    if ms - (now_ms - asked_at) > 5000 then Report.write_next(token)
    else sleep 0.2 # until the lock is renewed or lost
    end
  end
  status = 0
rescue SignalException
  sleep 5 if pid # a child may be finishing the step
  raise
ensure
  hold.puts "lockd:release #{status || 1}" if pid == Process.pid # not in a forked worker
end
