-- The string and table libraries: functions whose work grows with their input are charged to the budget.

-- Work below this size costs less than charging for it.
local FREE_SIZE = 64
local INDEX_MAX = 2 ^ 31 - 1

local function charged(text)
  if #text > FREE_SIZE then spend_bytes(#text) end
  return text
end

local function charged_values(...)
  local count = select("#", ...)
  if count > FREE_SIZE then spend(count) end
  return ...
end

-- An integer argument that C code can use without overflow.
local function integer(value, index, name)
  local number = tonumber(value)
  check_type(number or value, "number", index, name)
  if not (number >= -INDEX_MAX - 1 and number <= INDEX_MAX) then
    error(("bad argument #%d to '%s' (out of range)"):format(index, name))
  end
  return number
end

local byte, dump, format, lower, rep = string.byte, string.dump, string.format, string.lower, string.rep
local reverse, sub, upper, gsub = string.reverse, string.sub, string.upper, string.gsub
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
local search = native.search

function string.byte(...) return charged_values(byte(...)) end
function string.dump(...) return charged(dump(...)) end
function string.format(...) return charged(format(...)) end
function string.lower(...) return charged(lower(...)) end
function string.reverse(...) return charged(reverse(...)) end
function string.sub(...) return charged(sub(...)) end
function string.upper(...) return charged(upper(...)) end

function string.rep(text, count)
  spend(integer(count, 2, "rep") / 2)
  return charged(rep(text, count))
end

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

-- `gsub` with a function as the replacement.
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
  return charged(concat(pieces) .. sub(text, copied + 1)), count
end

function string.gsub(text, pattern, replacement, limit)
  local kind = type(replacement)
  if kind ~= "table" and kind ~= "function" then return gsub(text, pattern, replacement, limit) end
  local replace = kind == "function" and replacement or function(key) return replacement[key] end
  return replace_each(text, pattern, replace, integer(limit or INDEX_MAX, 4, "gsub"))
end

function globals.unpack(t, first, last)
  check_type(t, "table", 1, "unpack")
  first, last = first and integer(first, 2, "unpack") or 1, last and integer(last, 3, "unpack") or #t
  if last - first >= native.RESULTS_MAX then error("too many results to unpack") end
  if last - first > FREE_SIZE then spend(last - first) end
  -- Arguments count towards the limit of results.
  if first == 1 and last == #t then return unpack(t) end
  return unpack(t, first, last)
end

-- Charges for moving the elements that follow `position`.
local function charge_shift(t, position, name)
  check_type(t, "table", 1, name)
  local moved = #t - integer(position, 2, name)
  if moved > FREE_SIZE then spend(moved) end
end

function table.insert(t, ...)
  if contents[t] then error(READ_ONLY) end
  if select("#", ...) == 2 then charge_shift(t, ..., "insert") end
  insert(t, ...)
end

function table.remove(t, position)
  if position then charge_shift(t, position, "remove") end
  return remove(t, position)
end

function table.concat(t, separator, first, last)
  local text = concat(t, separator, first, last)
  local count = (last or #t) - (first or 1)
  if count > FREE_SIZE then spend(4 * count) end
  return charged(text)
end

function table.sort(t, less)
  check_type(t, "table", 1, "sort")
  local _, bits = math.frexp(#t)
  spend(4 * #t * bits)
  sort(t, less)
end

function table.maxn(t)
  local highest = 0
  for key in next, native.pairs(t) do
    if type(key) == "number" and key > highest then highest = key end
  end
  return highest
end

function table.foreach(t, visit)
  for key, value in globals.pairs(t) do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function table.foreachi(t, visit)
  for index = 1, #t do
    local result = visit(index, rawget(t, index))
    if result ~= nil then return result end
  end
end

for _, name in ipairs({ "bit", "cjson", "cmsgpack", "math", "redis", "string", "struct", "table" }) do
  globals[name] = read_only(_G[name])
end
getmetatable("").__metatable = read_only({ __index = globals.string })
