-- All that a script can use besides KEYS, ARGV, redis.call and redis.pcall.
-- No hook runs inside a C function, so the work of each is bounded before it starts.
local exceed = ...
local LENGTH_MAX = 4096

local function bound(n)
  n = tonumber(n) or 0
  if not (-LENGTH_MAX <= n and n <= LENGTH_MAX) then exceed("the length of a list or string") end
end

-- These loop over a range of indexes, and a table of 30 entries can have a length of a billion.
local function of_list(f)
  return function(...)
    local list, i, j = ...
    if type(list) == "table" then bound(#list) end
    if f == unpack or select("#", ...) > 2 then bound(i) end
    if f == unpack then bound(j) end
    return f(...)
  end
end

-- These can parse each of many arguments as a number.
local function of_short_strings(f)
  return function(...)
    for _, value in ipairs({...}) do
      if type(value) == "string" then bound(#value) end
    end
    return f(...)
  end
end

local function rep(text, n)
  bound(n)
  return string.rep(text, n)
end

-- Comparing in Lua lets the hook run.
local function sort(list, before)
  of_list(table.sort)(list, function(a, b)
    if before then return (before(a, b)) end
    return a < b
  end)
end

local function reply_of(field)
  return function(...)
    local text = ...
    if select("#", ...) ~= 1 or type(text) ~= "string" then
      return {err = "ERR wrong number or type of arguments"}
    end
    if field == "err" then
      if string.sub(text, 1, 1) == "-" then text = string.sub(text, 2) end
      while string.byte(text, -1) == 10 or string.byte(text, -1) == 13 do
        text = string.sub(text, 1, -2)
      end
      if not string.find(text, " ", 1, true) then text = "ERR " .. text end
    end
    return {[field] = text}
  end
end

return {
  assert = assert, error = error, ipairs = ipairs, next = next, pairs = pairs, select = select,
  tonumber = tonumber, tostring = tostring, type = type, unpack = of_list(unpack),
  math = {
    abs = math.abs, ceil = math.ceil, floor = math.floor, huge = math.huge,
    max = of_short_strings(math.max), min = of_short_strings(math.min),
  },
  string = {
    byte = string.byte, len = string.len, lower = string.lower, upper = string.upper,
    reverse = string.reverse, sub = string.sub, rep = rep,
    char = of_short_strings(string.char), format = of_short_strings(string.format),
  },
  table = {
    concat = table.concat, getn = table.getn, sort = sort,
    insert = of_list(table.insert), remove = of_list(table.remove),
  },
  redis = {
    status_reply = reply_of("ok"), error_reply = reply_of("err"),
    replicate_commands = function() return true end,
  },
}
