-- Everything that a script can reach. The globals and the tables in them are frozen afterwards, so all
-- runs share them and none leaves anything behind. library.rs has the natives, and has put guards
-- before `unpack` and some functions of `string`.
local natives, bit, null = ...

rawset(string, "dump", nil)
rawset(string, "gfind", nil)
rawset(math, "random", natives.random)
rawset(math, "randomseed", natives.randomseed)
getmetatable("").__metatable = false

local redis = {
  call = natives.call,
  pcall = natives.try_call,
  setresp = function(version)
    version = math.floor(version)
    assert(version == 2 or version == 3, "RESP version must be 2 or 3.")
    natives.call("setresp", version)
  end,
  status_reply = function(text) return { ok = text } end,
  error_reply = function(text) return { err = (text:find(" ") and "" or "ERR ") .. text:gsub("^-", "") } end,
  sha1hex = natives.sha1hex,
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
-- Keep `newproxy` and `coroutine` out too: stack.rs relies on a state without finalizers and threads.
local globals = {
  redis = redis, server = redis, bit = bit, string = string, table = table, math = math,
  cjson = { encode = natives.encode, decode = natives.decode, null = null },
  assert = assert, error = error, ipairs = ipairs, next = next, pairs = pairs, select = select,
  rawequal = rawequal, rawget = rawget, rawset = rawset, getmetatable = getmetatable, setmetatable = setmetatable,
  tonumber = tonumber, tostring = tostring, type = type, _VERSION = _VERSION,
  unpack = unpack, pcall = natives.pcall, xpcall = natives.xpcall,
}

-- Freezing does not cover the metatable of a table.
local protected = { __metatable = false }
for _, value in pairs(globals) do
  if type(value) == "table" and getmetatable(value) == nil then
    setmetatable(value, protected)
  end
end

setmetatable(globals, {
  __metatable = false,
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

-- Each run has a table of its own with KEYS, ARGV and _G, and with this metatable. A script may replace
-- a global for its run, as in `unpack = table.unpack or unpack`, but it may neither add nor remove one.
return globals, {
  __metatable = false,
  __index = globals,
  __newindex = function(own, name, value)
    if value == nil or rawget(globals, name) == nil then
      error("Attempt to modify a readonly table", 2)
    end
    rawset(own, name, value)
  end,
}
