-- The functions of the sandbox that call back into a script, or raise its values as errors.
-- This chunk sees Luau's own globals. Scripts see only `globals`.

local globals, helpers = ...
local caught, note_line, number_text = helpers.caught, helpers.note_line, helpers.number_text
local RESULTS_MAX = helpers.RESULTS_MAX

-- Calling this function is enough: Luau interrupts a script at every call.
globals[helpers.CHECKPOINT] = function(value)
    return value
end

-- Errors. `caught` ends a refused script, and otherwise returns the error as Lua 5.1 has it.

local function finish_pcall(succeeded, ...)
    if succeeded then
        return true, ...
    end
    local failure = caught((...))
    -- Redis's pcall returns the text of an error reply.
    if type(failure) == "table" then
        local text = rawget(failure, "err")
        if type(text) == "string" then
            return false, text
        end
    end
    return false, failure
end

function globals.pcall(...)
    return finish_pcall(pcall(...))
end

-- The handler runs after the stack has unwound. Without a debug library, it cannot tell.
local function finish_xpcall(handler, succeeded, ...)
    if succeeded then
        return true, ...
    end
    local handled, result = pcall(handler, caught((...)))
    if handled then
        return false, result
    end
    caught(result)
    return false, "error in error handling"
end

function globals.xpcall(body, handler)
    return finish_xpcall(handler, pcall(body))
end

-- Numbers and strings.

function globals.tostring(...)
    if type((...)) == "number" then
        return number_text((...))
    end
    return tostring(...)
end

globals.math.mod = math.fmod
globals.string.gfind = globals.string.gmatch

local function bounded(message, ...)
    if select("#", ...) >= RESULTS_MAX then
        error(message, 3)
    end
    return ...
end

function globals.unpack(...)
    return bounded("too many results to unpack", unpack(...))
end

-- Luau casts a position to 32 bits, and Redis to 64. There, a number beyond that range becomes the most negative.
local POSITION_MAX = 2 ^ 30

local function position(value)
    local number = tonumber(value)
    if number == nil then
        return value
    end
    return if number < 2 ^ 63 then math.clamp(number, -POSITION_MAX, POSITION_MAX) else -POSITION_MAX
end

local function text(value)
    return if type(value) == "number" then number_text(value) else value
end

function globals.string.sub(subject, first, last)
    return string.sub(text(subject), position(first), position(last))
end

function globals.string.byte(subject, first, last)
    return bounded("stack overflow (string slice too long)", string.byte(text(subject), position(first), position(last)))
end

local function look_up(replacement, ...)
    if type(replacement) == "table" then
        return replacement[(...)]
    end
    return (replacement(...))
end

-- Each call of gsub within a replacement takes some KiB of the thread's stack.
local REPLACEMENTS_MAX = 16
local replacements = 0

local function try_look_up(...)
    if replacements == REPLACEMENTS_MAX then
        return false, "C stack overflow"
    end
    replacements += 1
    local succeeded, result = pcall(look_up, ...)
    replacements -= 1
    return succeeded, result
end

local substitute = globals.string.gsub

function globals.string.gsub(subject, pattern, replacement, limit)
    local result, count_or_failure = substitute(subject, pattern, replacement, limit, try_look_up)
    if result == nil then
        error(count_or_failure, 0)
    end
    return result, count_or_failure
end

-- Tables. Luau's own loops would compare strings and call built-ins without an interrupt.

local function ascending(left, right)
    return left < right
end

function globals.table.sort(list, order)
    if type(order) == "function" then
        table.sort(list, function(left, right)
            return order(left, right)
        end)
    else
        table.sort(list, if order == nil then ascending else order)
    end
end

function globals.table.foreach(entries, visit)
    return table.foreach(entries, function(key, value)
        return (visit(key, value))
    end)
end

function globals.table.foreachi(list, visit)
    return table.foreachi(list, function(index, value)
        return (visit(index, value))
    end)
end

function globals.table.setn()
    error("'setn' is obsolete", 2)
end

-- Commands. `command` belongs to the running script, and returns a reply and whether it is an error.

local command

function globals.redis.call(...)
    local reply, failed = command(...)
    if failed then
        error(reply)
    end
    return reply
end

function globals.redis.pcall(...)
    return (command(...))
end

local function on_error(failure)
    note_line()
    return failure
end

return function(script, script_command)
    command, replacements = script_command, 0
    local succeeded, result = xpcall(script, on_error)
    return succeeded, result
end
