-- Everything that a script can reach. Each run gets its own tables, so it leaves nothing behind.
local helpers = ...
local command

-- The text of an error. A lack of memory ends the script.
local function message(why)
  local text = type(why) == "table" and rawget(why, "err") or why
  if type(text) == "userdata" then
    text = tostring(text):match("[^\n]*")
  end
  if text == "not enough memory" or text == "memory error: not enough memory" then
    helpers.out_of_memory()
  end
  return text
end

local function caught(handler, is_done, ...)
  if is_done then
    return true, ...
  end
  local why = message((...))
  return false, handler and handler(why) or why
end

-- No hook runs inside a function of C, so those that can take long are checked first.
for _, name in ipairs({ "find", "match", "gmatch", "gsub" }) do
  local original = string[name]
  rawset(string, name, function(text, pattern, ...)
    local start, is_plain = ...
    helpers.check_pattern(text, pattern, tonumber(start) or 1, name == "find" and is_plain and "plain" or name)
    return original(text, pattern, ...)
  end)
end
local rep, sort, insert, original_unpack = string.rep, table.sort, table.insert, unpack
rawset(string, "rep", function(text, count)
  if #rep(text, 1) * count > 2 ^ 25 then
    helpers.out_of_memory()
  end
  return rep(text, text ~= "" and count + 0 > 0 and count or 0)
end)
rawset(table, "sort", function(list, is_less)
  sort(list, is_less or function(one, other) return one < other end)
end)
rawset(table, "insert", function(list, ...)
  local at = select("#", ...) == 2 and ... + 0
  assert(not at or math.abs(at) < 2 ^ 21 and #list < 2 ^ 21, "position out of bounds")
  insert(list, ...)
end)
local remove = table.remove
rawset(table, "remove", function(list, ...)
  assert(#list < 2 ^ 21, "position out of bounds")
  return remove(list, ...)
end)
rawset(string, "dump", nil)
rawset(string, "gfind", nil)
getmetatable("").__metatable = false

local band = helpers.band
local function tobit(number) return band(number, -1) end
local function folded(combine)
  return function(result, ...)
    for _, other in ipairs({ ... }) do
      result = combine(tobit(result), tobit(other))
    end
    return tobit(result)
  end
end
local bit = {
  tobit = tobit,
  band = folded(band),
  bor = folded(function(one, other) return one + other - band(one, other) end),
  bxor = folded(function(one, other) return one + other - 2 * band(one, other) end),
  bnot = function(number) return -1 - tobit(number) end,
  lshift = function(number, count) return tobit(tobit(number) * 2 ^ (count % 32)) end,
  rshift = function(number, count) return tobit(tobit(number) % 2 ^ 32 / 2 ^ (count % 32)) end,
  arshift = function(number, count) return math.floor(tobit(number) / 2 ^ (count % 32)) end,
  tohex = function(number, digits) return ("%08x"):format(tobit(number) % 2 ^ 32):sub(-(digits or 8)) end,
}

local redis = {
  pcall = function(...) return command(...) end,
  call = function(...)
    local reply = command(...)
    if type(reply) == "table" and reply.err then
      error(reply)
    end
    return reply
  end,
  setresp = function(version) command("setresp", version) end,
  status_reply = function(text) return { ok = text } end,
  error_reply = function(text) return { err = (text:find(" ") and "" or "ERR ") .. text:gsub("^-", "") } end,
  sha1hex = helpers.sha1hex,
  replicate_commands = function() return true end,
  -- The log of a node contains no values.
  log = function() end,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REDIS_VERSION = "7.2.0", REDIS_VERSION_NUM = 0x070200,
}

local globals = {
  redis = redis, server = redis, bit = bit, string = string, table = table, math = math,
  cjson = { encode = helpers.encode, decode = helpers.decode, null = helpers.null },
  assert = assert, error = error, ipairs = ipairs, next = next, pairs = pairs, select = select,
  rawequal = rawequal, rawget = rawget, rawset = rawset, getmetatable = getmetatable, setmetatable = setmetatable,
  tonumber = tonumber, tostring = tostring, type = type, _VERSION = _VERSION,
  -- The original overflows with bounds that are far apart.
  unpack = function(list, first, last)
    first, last = first or 1, last or #list
    assert(math.abs(first) + math.abs(last) < 2 ^ 30, "too many results to unpack")
    return original_unpack(list, first, last)
  end,
  pcall = function(...) return caught(nil, pcall(...)) end,
  -- The original runs its handler without hooks after an error of a hook.
  xpcall = function(body, handler) return caught(handler, pcall(body)) end,
}

local function refuse()
  error("Attempt to modify a readonly table", 2)
end

local environment = {
  __metatable = false,
  __newindex = refuse,
  __index = function(own, name)
    local found = name == "_G" and own or globals[name]
    if found == nil then
      error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    elseif type(found) == "table" and found ~= own then
      found = setmetatable({}, { __index = found, __newindex = refuse, __metatable = false })
    end
    rawset(own, name, found)
    return found
  end,
}

return function(script, call, keys, arguments)
  command = call
  local is_done, result = pcall(setfenv(script, setmetatable({ KEYS = keys, ARGV = arguments }, environment)))
  setfenv(script, {})
  if is_done then
    return true, result
  end
  local text = message(result)
  if type(text) ~= "string" then
    return false, "ERR unknown error"
  end
  return false, (type(result) == "table" and "" or "ERR ") .. text
end
