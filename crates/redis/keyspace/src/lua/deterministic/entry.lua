-- The entry points that interpreter.rs calls, and the smaller environment in which a library's body runs.

local strict = {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. globals.tostring(name) .. "'", 2)
  end,
}
setmetatable(globals, strict)

-- The functions that the library has registered so far, or nil if no library is loading.
local registered

local function require_that(condition, message)
  if not condition then error({ err = "ERR " .. message }) end
end

local named_types = { function_name = "string", description = "string", callback = "function", flags = "table" }

local function named_arguments(given)
  require_that(type(given) == "table", "calling redis.register_function with a single argument is only applicable "
    .. "to Lua table (representing named arguments).")
  for key, value in globals.pairs(given) do
    local wanted = named_types[key]
    require_that(wanted, "unknown argument given to redis.register_function")
    require_that(type(value) == wanted, key == "flags"
      and "flags argument to redis.register_function must be a table representing function flags"
      or key .. " argument given to redis.register_function must be a " .. wanted)
  end
  require_that(given.function_name, "redis.register_function must get a function name argument")
  require_that(given.callback, "redis.register_function must get a callback argument")
  local flags = {}
  for index, flag in ipairs(given.flags or {}) do
    require_that(type(flag) == "string", "unknown flag given")
    flags[index] = flag
  end
  return { name = given.function_name, callback = given.callback, description = given.description, flags = flags }
end

local function positional_arguments(name, callback)
  require_that(type(name) == "string", "first argument to redis.register_function must be a string")
  require_that(type(callback) == "function", "second argument to redis.register_function must be a function")
  return { name = name, callback = callback, flags = {} }
end

local loading_redis = setmetatable({}, strict)
for name, value in pairs(redis) do
  if name == "log" or sub(name, 1, 4) == "LOG_" or sub(name, 1, 6) == "REDIS_" then loading_redis[name] = value end
end

function loading_redis.register_function(...)
  require_that(registered, "redis.register_function can only be called on FUNCTION LOAD command")
  local count = select("#", ...)
  require_that(count == 1 or count == 2, "wrong number of arguments to redis.register_function")
  registered[#registered + 1] = count == 1 and named_arguments(...) or positional_arguments(...)
end

local loading_globals = setmetatable({ redis = read_only(loading_redis) }, strict)

local function load_library(chunk)
  local functions = {}
  registered, environment_metatable.__index = functions, loading_globals
  chunk()
  registered, environment_metatable.__index = nil, globals
  return functions
end

-- Forgets the previous run, which may have been stopped at any instruction.
local function reset()
  orders, names, registered, globals.KEYS, globals.ARGV = nil, nil, nil, nil, nil
  main, environment_metatable.__index = coroutine.running(), globals
end

local function run(chunk, name, keys, arguments, ...)
  reset()
  redis.call, redis.pcall, redis.acl_check_cmd = ...
  local body = chunk
  if name then
    function body()
      for _, candidate in ipairs(load_library(chunk)) do
        if candidate.name == name then return candidate.callback(keys, arguments) end
      end
    end
  else
    globals.KEYS, globals.ARGV = keys, arguments
  end
  local ok, result = xpcall(body, native.record_uncaught)
  return ok, result
end

local function register(chunk)
  reset()
  return xpcall(function() return load_library(chunk) end, native.record_uncaught)
end

return environment, run, register
