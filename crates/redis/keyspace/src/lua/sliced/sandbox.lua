-- The globals as scripts see them, and the entry points that interpreter.rs calls.
--
-- Code in this chunk uses Lua's real globals. Scripts see only what is in `globals`.

local type, rawget, error, pcall, xpcall = type, rawget, error, pcall, xpcall
local assign, freeze = os.assign, os.freeze
local spend, explain, search, record_uncaught = native.spend, native.explain, native.search, native.record_uncaught
local byte, sub, gsub, concat = string.byte, string.sub, string.gsub, table.concat

-- Spending this many steps asks whether to pause. It raises an error if the script has been stopped.
local PAUSE = native.STEPS_PER_PAUSE + 1

local globals = { os = freeze({ clock = native.clock }) }
globals._G = globals
for _, name in ipairs({
  "_VERSION", "assert", "error", "gcinfo", "getmetatable", "ipairs", "next", "pairs", "rawequal", "rawget", "rawset",
  "select", "setmetatable", "tonumber", "tostring", "type", "unpack",
}) do
  globals[name] = _G[name]
end

local function check_type(value, wanted, index, name)
  if type(value) ~= wanted then
    error(("bad argument #%d to '%s' (%s expected, got %s)"):format(index, name, wanted, type(value)))
  end
end

-- The collector's settings outlive a script, so it cannot change them.
function globals.collectgarbage(option, size)
  if option == "stop" or option == "setpause" or option == "setstepmul" then return 0 end
  spend(PAUSE)
  return collectgarbage(option, size)
end

-- Catching errors. After a script has been stopped, `spend` raises again in every catch.

local function catch(failure)
  failure = explain(failure)
  spend(PAUSE)
  return failure
end

local function finish(ok, ...)
  if ok then return true, ... end
  return false, catch((...))
end

-- As in Redis, `pcall` returns an error reply as a string.
local function finish_pcall(ok, ...)
  if ok then return true, ... end
  local failure = catch((...))
  local text = type(failure) == "table" and rawget(failure, "err")
  return false, type(text) == "string" and text or failure
end

function globals.pcall(...)
  return finish_pcall(pcall(...))
end

function globals.xpcall(body, handler)
  return finish(xpcall(body, function(caught)
    -- Lua calls no hook while it handles an error from a hook, so the handler could not be stopped.
    local failure, stopped = explain(caught)
    if not stopped then return handler(failure) end
  end))
end

-- Coroutines.

local function create(body)
  check_type(body, "function", 1, "create")
  -- The last instructions of a coroutine never reach the hook.
  spend(native.HOOK_INSTRUCTIONS)
  return coroutine.create(body)
end

local function resume(thread, ...)
  return finish(coroutine.resume(thread, ...))
end

local function propagate(ok, ...)
  if ok then return ... end
  error((...), 0)
end

globals.coroutine = freeze({
  create = create,
  resume = resume,
  running = coroutine.running,
  status = coroutine.status,
  yield = coroutine.yield,
  wrap = function(body)
    local thread = create(body)
    return function(...) return propagate(resume(thread, ...)) end
  end,
})

-- Loading source code.

local function loaded(chunk, failure)
  if not chunk then return nil, catch(failure) end
  return setfenv(chunk, globals)
end

function globals.loadstring(code, name)
  check_type(code, "string", 1, "loadstring")
  if byte(code) == 27 then return nil, "attempt to load a binary chunk" end
  spend(#code / 4)
  return loaded(loadstring(code, name))
end

function globals.load(reader, name)
  check_type(reader, "function", 1, "load")
  local pieces = {}
  repeat
    local piece = reader() or ""
    pieces[#pieces + 1] = piece
  until piece == ""
  return globals.loadstring(concat(pieces), name or "=(load)")
end

-- The uses of patterns that call back into Lua, which a native function never does.

function string.gmatch(text, pattern)
  local from = 1
  local function step(first, last, ...)
    if not first then return nil end
    from = (last < first and first or last) + 1
    return ...
  end
  -- Here a leading caret is an ordinary character.
  if byte(pattern) == byte("^") then pattern = "%" .. pattern end
  return function() return step(search(text, pattern, from)) end
end
string.gfind = string.gmatch

local function replace_each(text, pattern, replace, limit)
  local pieces, copied, from, count = {}, 0, 1, 0
  local function step(first, last, ...)
    if not first then return false end
    local value = replace(...)
    if value then
      local kind = type(value)
      if kind ~= "string" and kind ~= "number" then error("invalid replacement value (a " .. kind .. ")") end
      pieces[#pieces + 1] = sub(text, copied + 1, first - 1) .. value
      copied = last
    end
    from, count = (last < first and first or last) + 1, count + 1
    return byte(pattern) ~= byte("^")
  end
  while count + 1 <= limit and step(search(text, pattern, from)) do end
  return concat(pieces) .. sub(text, copied + 1), count
end

function string.gsub(text, pattern, replacement, limit)
  local kind = type(replacement)
  if kind ~= "table" and kind ~= "function" then return gsub(text, pattern, replacement, limit) end
  limit = limit and (tonumber(limit) or limit) or math.huge
  check_type(limit, "number", 4, "gsub")
  local replace = kind == "function" and replacement or function(key) return replacement[key] end
  return replace_each(text, pattern, replace, limit)
end

-- Nothing that two scripts share can be changed.

local strict = freeze({
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

for _, name in ipairs({ "bit", "cjson", "cmsgpack", "math", "redis", "string", "struct", "table" }) do
  globals[name] = freeze(_G[name])
end
-- Valkey's name for the same table.
globals.server = globals.redis
freeze(getmetatable(""))
freeze(setmetatable(globals, strict))

-- Function libraries. A library's body sees fewer globals than its functions do. FUNCTION LOAD has checked what the
-- body registers.

-- The callbacks that the library has registered so far, by name, or nil if no library is loading.
local registered

local loading_redis = {}
for name, value in pairs(redis) do
  if name == "log" or sub(name, 1, 4) == "LOG_" or sub(name, 1, 6) == "REDIS_" then loading_redis[name] = value end
end

function loading_redis.register_function(name, callback)
  if not registered then error({ err = "ERR redis.register_function can only be called on FUNCTION LOAD command" }) end
  if type(name) == "table" then name, callback = name.function_name, name.callback end
  registered[name] = callback
end

loading_redis = freeze(setmetatable(loading_redis, strict))
local loading_globals = setmetatable({ redis = loading_redis, server = loading_redis }, strict)
local library_metatable = { __index = globals }
local library_globals = freeze(setmetatable({}, library_metatable))

-- Each entry point returns whether it succeeded, and one value.

local function load_library(chunk)
  local callbacks = {}
  registered, library_metatable.__index = callbacks, loading_globals
  local ok, failure = xpcall(setfenv(chunk, library_globals), record_uncaught)
  registered, library_metatable.__index = nil, globals
  return ok, ok and callbacks or failure
end

local function run_function(callback, keys, arguments)
  local ok, result = xpcall(function() return callback(keys, arguments) end, record_uncaught)
  return ok, result
end

local function run_script(chunk, keys, arguments)
  assign(globals, "KEYS", keys)
  assign(globals, "ARGV", arguments)
  local ok, result = xpcall(chunk, record_uncaught)
  assign(globals, "KEYS", nil)
  assign(globals, "ARGV", nil)
  return ok, result
end

return globals, load_library, run_function, run_script
