-- Everything that a script can reach. Each run gets its own tables, so it leaves nothing behind.
local helpers = ...
local command

-- The text of an error. A lack of memory ends the script.
local function message(why)
  local text = type(why) == "table" and rawget(why, "err") or why
  if type(text) == "userdata" and text ~= helpers.null then
    text = tostring(text):match("[^\n]*"):gsub("^runtime error: ", "")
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
  if handler then
    why = handler(why)
  end
  return false, why
end

-- No hook runs inside the pattern matcher, so each search is checked first.
for _, name in ipairs({ "find", "match", "gmatch", "gsub" }) do
  local original = string[name]
  rawset(string, name, function(text, pattern, third, fourth)
    local start, added = 1, 0
    if name == "gsub" then
      added = type(third) == "string" and #third or 0
    elseif tonumber(third) then
      start = math.max(-2 ^ 31, math.min(2 ^ 31, tonumber(third)))
      third = start
    end
    helpers.check_pattern(text, pattern, start, name == "find" and fourth and "plain" or name, added)
    return original(text, pattern, third, fourth)
  end)
end
local rep, original_unpack = string.rep, unpack
rawset(string, "rep", function(text, count)
  if #rep(text, 1) * count > 2 ^ 25 then
    helpers.out_of_memory()
  end
  return rep(text, text ~= "" and count + 0 > 0 and count or 0)
end)
rawset(string, "dump", nil)
rawset(string, "gfind", nil)
getmetatable("").__metatable = false

-- The generator of C is shared by all scripts, so each run has a Lehmer generator of its own.
local seed
rawset(math, "randomseed", function(number) seed = math.floor(number) % (2 ^ 31 - 2) + 1 end)
rawset(math, "random", function(low, high)
  seed = seed * 48271 % (2 ^ 31 - 1)
  if not high then
    low, high = low and 1, low
  end
  assert(not high or high - low >= 0, "interval is empty")
  return high and math.floor(low + seed / 2 ^ 31 * (math.floor(high) - low + 1)) or seed / 2 ^ 31
end)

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
local function lshift(number, count) return tobit(tobit(number) * 2 ^ band(count, 31)) end
local function rshift(number, count) return tobit(math.floor(tobit(number) % 2 ^ 32 / 2 ^ band(count, 31))) end
local function rol(number, count) return tobit(lshift(number, count) + rshift(rshift(number, 1), 31 - tobit(count))) end
local bit = {
  tobit = tobit,
  band = folded(band),
  bor = folded(function(one, other) return one + other - band(one, other) end),
  bxor = folded(function(one, other) return one + other - 2 * band(one, other) end),
  bnot = function(number) return -1 - tobit(number) end,
  lshift = lshift, rshift = rshift, rol = rol,
  ror = function(number, count) return rol(number, -tobit(count)) end,
  arshift = function(number, count) return math.floor(tobit(number) / 2 ^ band(count, 31)) end,
  bswap = function(number) return band(rol(number, 8), 0x00ff00ff) + band(rol(number, 24), 0xff00ff00) end,
  tohex = function(number, digits)
    digits = tobit(digits or 8)
    return (digits < 0 and "%08X" or "%08x"):format(tobit(number) % 2 ^ 32):sub(math.max(1, 9 - math.abs(digits)))
  end,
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
  setresp = function(version)
    version = math.floor(version)
    assert(version == 2 or version == 3, "RESP version must be 2 or 3.")
    command("setresp", version)
  end,
  status_reply = function(text) return { ok = text } end,
  error_reply = function(text) return { err = (text:find(" ") and "" or "ERR ") .. text:gsub("^-", "") } end,
  sha1hex = helpers.sha1hex,
  replicate_commands = function() return true end,
  -- Every write reaches the log and all copies.
  set_repl = function() end,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  -- The log of a node contains no values.
  log = function() end,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REDIS_VERSION = "7.2.0", REDIS_VERSION_NUM = 0x070200,
}

-- Keep `load` and `loadstring` out. Both accept bytecode, and the reader function of `load` can make the
-- collector free a name that the parser still uses (CVE-2025-49844, which Lua 5.1.5 does not fix).
local globals = {
  redis = redis, server = redis, bit = bit, string = string, table = table, math = math,
  cjson = { encode = helpers.encode, decode = helpers.decode, null = helpers.null },
  assert = assert, error = error, ipairs = ipairs, next = next, pairs = pairs, select = select,
  rawequal = rawequal, rawget = rawget, rawset = rawset, getmetatable = getmetatable, setmetatable = setmetatable,
  tonumber = tonumber, tostring = tostring, type = type, _VERSION = _VERSION,
  -- The original overflows with bounds that are far apart (CVE-2025-46817).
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

return function(script, call, keys, arguments, chance)
  command, seed = call, chance % (2 ^ 31 - 2) + 1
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
