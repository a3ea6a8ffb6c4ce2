-- The base library as scripts see it. This file, stdlib.lua and entry.lua are compiled as one chunk.
--
-- Code in this chunk uses Lua's real globals. Scripts see only what is in `globals`.

local type, next, rawget, select, unpack, error = type, next, rawget, select, unpack, error
local spend, spend_bytes, explain = native.spend, native.spend_bytes, native.explain

-- The cost of raising and catching an error.
local STEPS_PER_ERROR = 4000
local READ_ONLY = "Attempt to modify a readonly table"

local globals = {
  _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs,
  rawequal = rawequal, select = select, tonumber = tonumber, type = type,
}

-- State of the current run, created on demand: the order of `next` for each table, and the names from `tostring`.
local orders, names

local function check_type(value, wanted, index, name)
  if type(value) ~= wanted then
    error(("bad argument #%d to '%s' (%s expected, got %s)"):format(index, name, wanted, type(value)))
  end
end

-- Read-only tables. Each is an empty proxy; `contents` maps it to the table behind it.

local contents = {}

local function refuse_write()
  error(READ_ONLY, 2)
end

local function read_only(content, visible_metatable)
  local metatable = { __index = content, __newindex = refuse_write, __metatable = visible_metatable or false }
  local proxy = setmetatable({}, metatable)
  contents[proxy] = content
  return proxy, metatable
end

local environment, environment_metatable = read_only(globals)
environment_metatable.__metatable = read_only({ __index = environment })
globals._G = environment

function globals.rawget(t, key)
  return rawget(contents[t] or t, key)
end

function globals.rawset(t, key, value)
  if contents[t] then error(READ_ONLY) end
  return rawset(t, key, value)
end

function globals.setmetatable(t, ...)
  if contents[t] then error(READ_ONLY) end
  return setmetatable(t, ...)
end

-- Iteration, in the order that order.rs defines.

local function advance(t, order, key)
  for following in next, order, key do
    local value = rawget(t, following)
    if value ~= nil then return following, value end
  end
  return nil
end

function globals.pairs(t)
  local content = contents[t] or t
  local order = native.pairs(content)
  return function(_, key) return advance(content, order, key) end, t, nil
end

function globals.next(t, key)
  t = contents[t] or t
  orders = orders or {}
  local order = orders[t]
  if not (order and order[key]) then
    order = native.next(t, order)
    orders[t] = order
  end
  return advance(t, order, key)
end

-- Addresses and the collector.

local has_address = { table = true, ["function"] = true, thread = true }

function globals.tostring(value)
  local kind = type(value)
  if kind == "userdata" then return "userdata: (nil)" end
  local metatable = kind == "table" and native.metatable(value)
  if not has_address[kind] or metatable and rawget(metatable, "__tostring") ~= nil then
    return tostring(value)
  end
  names = names or { count = 0 }
  if not names[value] then
    names.count = names.count + 1
    names[value] = ("%s: 0x%08x"):format(kind, names.count)
  end
  return names[value]
end

function globals.collectgarbage(option)
  return option == "step" or 0
end

function globals.gcinfo()
  return 0
end

-- Catching errors. After a script has exceeded a limit, `spend` raises again in every catch.

local function catch(failure)
  failure = explain(failure)
  spend(STEPS_PER_ERROR)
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
    -- Lua counts no instructions while it handles an error from the counting hook.
    local failure, exceeded = explain(caught)
    if not exceeded then return handler(failure) end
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

-- The coroutine that runs the script, which scripts must take for the main thread.
local main

globals.coroutine = read_only({
  create = create,
  resume = resume,
  status = coroutine.status,
  running = function() return coroutine.running() ~= main and coroutine.running() or nil end,
  yield = coroutine.yield,
  wrap = function(body)
    local thread = create(body)
    return function(...) return propagate(resume(thread, ...)) end
  end,
})

-- Loading source code. Lua does not verify bytecode, so that is refused.

function globals.loadstring(code, name)
  check_type(code, "string", 1, "loadstring")
  if code:byte() == 27 then return nil, "attempt to load a binary chunk" end
  spend(200 + 4 * #code)
  local chunk, failure = loadstring(code, name)
  if not chunk then return nil, catch(failure) end
  return setfenv(chunk, environment)
end

function globals.load(reader, name)
  check_type(reader, "function", 1, "load")
  local pieces = {}
  repeat
    local piece = reader() or ""
    pieces[#pieces + 1] = piece
  until piece == ""
  return globals.loadstring(table.concat(pieces), name or "=(load)")
end
