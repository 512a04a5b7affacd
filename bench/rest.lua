-- wrk script that cycles through prepared requests and gives each its own traceparent header.
-- Usage: wrk -s rest.lua URL -- FILE START CONNECTIONS
-- FILE has one request per line: the method, the target and the body, separated by tabs.
-- Responses before START (CLOCK_MONOTONIC, in seconds) are not counted, to exclude TLS handshakes.
local ffi = require("ffi")
ffi.cdef("int clock_gettime(int clock, long *time);")
local CLOCK_MONOTONIC = 1

local heads, bodies, headers_by_length = {}, {}, {}
local sent = 0
local connections, started, worker, offset, is_put

local function now()
  local time = ffi.new("long[2]")
  ffi.C.clock_gettime(CLOCK_MONOTONIC, time)
  return tonumber(time[0]) + tonumber(time[1]) / 1e9
end

function setup(thread)
  worker = thread
end

function init(arguments)
  -- These are global, so that done() can read them from the thread.
  start, skipped = tonumber(arguments[2]), 0
  connections = tonumber(arguments[3])
  wrk.headers["User-Agent"] = "service/1.0"
  wrk.headers["Accept"] = "*/*"
  -- Loading must end well before START, so the headers are formatted once per body length.
  for method, target, body in io.open(arguments[1]):read("*a"):gmatch("(%u+)\t([^\t]*)\t([^\n]*)\n") do
    heads[#heads + 1], bodies[#bodies + 1] = method .. " " .. target .. " HTTP/1.1\r\n", body
    if not headers_by_length[#body] then
      local text = wrk.format(method, target, nil, body ~= "" and body or nil)
      headers_by_length[#body] = text:match("^.-\r\n(.-\r\n\r\n)")
    end
  end
  is_put = heads[1]:find("^PUT /v1/kv/")
  -- Each process and run starts at another key.
  math.randomseed(now() * 1e6)
  offset = math.random(#heads)
end

function request()
  sent = sent + 1
  if not started then
    started = now() >= start
    skipped = started and skipped or math.max(sent - connections, 0)
  end
  local position = (offset + sent) % #heads + 1
  local trace = string.format("traceparent: 00-%016x%016x-%016x-00\r\n", sent, sent * 7919, sent)
  local body = bodies[position]
  if is_put then
    -- Values differ, because Consul does not update a key whose value is unchanged.
    body = body:sub(1, -5) .. math.random(1000, 9999)
  end
  return heads[position] .. trace .. headers_by_length[#body] .. body
end

function done(summary, latency)
  local errors = summary.errors
  local requests = math.max(summary.requests - worker:get("skipped"), 0)
  io.write(string.format(
    'RESULT {"requests":%d,"duration_us":%d,"p50_us":%d,"p99_us":%d,"rejected":%d,"broken":%d,'
    .. '"bytes":%.0f}\n',
    requests, (now() - worker:get("start")) * 1e6, latency:percentile(50), latency:percentile(99),
    errors.status, errors.connect + errors.read + errors.write + errors.timeout,
    summary.bytes * requests / math.max(summary.requests, 1)))
end
