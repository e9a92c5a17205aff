-- A wrk script: POST the body args[1], with its %s replaced by a number that is never repeated.
-- The number has eight digits, which are also valid base64, as etcd wants for a key.
local template, number = nil, 0

function init(args)
  wrk.method = "POST"
  wrk.headers["Content-Type"] = "application/json"
  -- Every request has the same length, so the headers are formatted only once.
  template = wrk.format(nil, nil, nil, args[1]:format("########")):gsub("########", "%%08d")
end

function request()
  number = number + 1
  return template:format(number)
end

function done(summary, latency)
  local errors = summary.errors
  print(('{"requests": %d, "us": %d, "p50_us": %d, "refused": %d, "broken": %d}'):format(
    summary.requests, summary.duration, latency:percentile(50),
    errors.status, errors.connect + errors.read + errors.write))
end
