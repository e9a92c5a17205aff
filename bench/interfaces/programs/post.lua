-- A wrk script, for one thread: POST a body in which ######## is a number that is never repeated.
-- The number has eight digits, which are also valid base64, as etcd wants for a key. Headers may
-- contain it too. Arguments: the body, and a file with the callers' bearer tokens, one per line.
local templates, newest = {}, 0

-- wrk does not say which connection a request is for, but connections send in the order in which
-- they were answered. So each answer, whose lockId has its request's number, queues the next number
-- that selects the same token.
local queue, head, tail = {}, 1, 1
local NUMBER = "/(" .. ("%d"):rep(8) .. ")"

-- Global, because `done` runs in another Lua state and reads them from the thread.
refused, first_refusal = 0, nil

function init(args)
  wrk.method = "POST"
  wrk.headers["Content-Type"] = "application/json"
  for token in io.lines(args[2]) do
    wrk.headers["Authorization"] = token ~= "" and "Bearer " .. token or nil
    -- Every request has the same length, so the headers are formatted only once.
    templates[#templates + 1] = wrk.format(nil, nil, nil, args[1]):gsub("########", "%%08d")
  end
end

function request()
  local number = queue[head]
  if number then
    queue[head], head = nil, head + 1
  else
    number, newest = newest, newest + 1
  end
  return templates[number % #templates + 1]:format(number, number)
end

function response(status, _, body)
  if status ~= 200 then
    refused, first_refusal = refused + 1, first_refusal or status .. " " .. body
  elseif #templates > 1 then
    queue[tail], tail = tonumber(body:match(NUMBER)) + #templates, tail + 1
  end
end

local thread

function setup(only)
  thread = only
end

function done(summary, latency)
  local errors = summary.errors
  io.stderr:write(thread:get("first_refusal") or "")
  print(('{"requests": %d, "us": %d, "p50_us": %d, "refused": %d, "broken": %d}'):format(
    summary.requests, summary.duration, latency:percentile(50),
    thread:get("refused"), errors.connect + errors.read + errors.write))
end
