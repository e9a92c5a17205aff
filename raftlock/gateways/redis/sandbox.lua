-- Runs one script as a coroutine, within limits on instructions and CPU time. lua.py drives it.
local clock, instructions_left, seconds_left, library, source, KEYS, ARGV = ...
-- Comparing two long strings takes milliseconds, so the clock is read every few instructions.
local STRIDE = 4
local script, allowed, exceeded, last, answer, kind, value, count

-- The parser of Lua 5.1 uses a string that the collector may free (CVE-2025-49844).
collectgarbage("stop")

local function exceed(limit)
  exceeded = limit
  error(limit)
end

-- A virtual machine's pause can count as CPU time, so one interval alone never ends a script.
local interval_max = seconds_left / 2
local function charge()
  local now = clock()
  local interval = now - last
  seconds_left, last = seconds_left - (interval < interval_max and interval or interval_max), now
  if seconds_left < 0 then exceeded = "CPU time" end
end

local function hook()
  instructions_left = instructions_left - STRIDE
  if instructions_left < 0 then exceeded = "instructions" end
  charge()
  if exceeded then error(exceeded) end
end

-- Most releases need nothing from the library, so it is loaded on first use.
local function from_library(name)
  allowed = allowed or (loadstring(library) or exceed("memory"))(exceed)
  return allowed[name]
end

local function command(how)
  return function(...) return (coroutine.yield(how, {...}, select("#", ...))) end
end

local redis = setmetatable({call = command("call"), pcall = command("pcall")}, {
  __index = function(_, name) return from_library("redis")[name] end,
})
getmetatable("").__index = function(_, name) return from_library("string")[name] end
local given = {KEYS = KEYS, ARGV = ARGV, redis = redis}
local globals = setmetatable({}, {
  __newindex = function() error("Attempt to modify a readonly table", 2) end,
  __index = function(_, name)
    return given[name] or from_library(name)
      or error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
  end,
})

local function step()
  last = clock()
  if script then
    local ok, first, words, size = coroutine.resume(script, answer)
    if not ok then
      local coded = type(first) == "table" and type(first.err) == "string"
      kind, value = "error", coded and first.err or "ERR " .. tostring(first)
    elseif coroutine.status(script) == "dead" then kind, value = "return", first
    else kind, value, count = first, words, size end
  else
    local chunk, why = loadstring(source, "@user_script")
    kind, value = chunk and "compiled" or "syntax", why
    if chunk then
      script = coroutine.create(setfenv(chunk, globals))
      debug.sethook(script, hook, "", STRIDE)
    end
  end
  charge()
end

local function outcome()
  return exceeded and "limit" or kind, exceeded or value, count
end

local function line()
  for level = 0, 8 do
    local frame = debug.getinfo(script, level, "Sl")
    if frame and frame.source == "@user_script" then return frame.currentline end
  end
  return 1
end

return step, outcome, function(reply) answer = reply end, line
