//! Tests scripts of the deterministic executor that hit their limits or run on replicas with different
//! histories.

use crate::support::{Session, quote};

/// Runs a script on a new interpreter and on a used one, and checks that the results agree. Returns
/// the reply and the value of the key `n`.
fn on_two_replicas(steps_max: u32, code: &str) -> (String, String) {
    let warm_up =
        "local function deep(n) return n > 0 and deep(n - 1) .. n or '' end return #deep(300)";
    let [new, used] = [0, 3].map(|rounds| {
        let mut session = Session::deterministic();
        (0..rounds).for_each(|_| assert_eq!(session.eval(warm_up), "792"));
        session.run(&format!("CONFIG SET script-max-steps {steps_max}"));
        let reply = session.eval(code);
        assert_eq!(session.eval("return redis.call('ping')"), "PONG", "after {code}");
        (reply, session.run("GET n"))
    });
    assert_eq!(new, used, "{code}");
    new
}

#[test]
fn runaway_scripts_are_stopped_by_the_step_limit() {
    for code in [
        "spin()",
        "while true do redis.pcall('incr', 'n') end",
        "while true do pcall(spin) end",
        "while true do xpcall(spin, spin) end",
        "while true do xpcall(error, spin) end",
        "while true do coroutine.resume(coroutine.create(spin)) end",
        "table.sort({1, 2}, spin)",
        "string.gsub('a', '.', spin)",
        "load(spin)",
        "string.find(('a'):rep(100), ('a*'):rep(20) .. 'b')",
        "string.rep('', 2^31 - 1)",
        "table.insert({}, -2^31, 1)",
        "local t = {} t[1], t[2] = t, t return t",
        "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
        "cjson.encode_sparse_array(false, 0) cjson.encode({[2^40] = 1})",
    ] {
        let (reply, _) = on_two_replicas(
            100_000,
            &format!("local function spin() while true do end end {code}"),
        );
        assert!(reply.contains("script-max-steps"), "{code}: {reply}");
    }
}

#[test]
fn a_script_that_outgrows_the_shared_interpreter_writes_once() {
    let code = "local big, sum = ('x'):rep(2^20), 0
        for i = 1, 30 do sum = sum + redis.call('incr', 'n') pcall(function() return big .. i end) end
        return sum";
    assert_eq!(on_two_replicas(50_000_000, code), ("465".to_owned(), quote(b"30")));
}

#[test]
fn a_long_script_has_its_garbage_collected_at_the_same_point_on_all_replicas() {
    let code = "local weak, big = setmetatable({{}}, {__mode = 'v'}), ('x'):rep(2^16)
        while weak[1] do local garbage = big .. ('-'):rep(redis.call('incr', 'n')) end
        return 1";
    assert_eq!(on_two_replicas(50_000_000, code).0, "1");
}

#[test]
fn the_default_budget_covers_tables_with_a_hundred_thousand_entries() {
    let code = "local array, map = {}, {} for i = 1, 1e5 do array[i], map[tostring(i)] = i, i end
        local packed = cmsgpack.pack({array, map})
        return #cmsgpack.unpack(packed)[1] + cmsgpack.unpack(packed)[2]['7']";
    assert_eq!(Session::deterministic().eval(code), "100007");
}

#[test]
fn the_memory_limit_stops_all_replicas_at_the_same_write() {
    let code = "local big, kept = ('x'):rep(2^16), {}
        while true do pcall(function() kept[#kept + 1] = big .. ('-'):rep(redis.call('incr', 'n')) end) end";
    let (reply, _) = on_two_replicas(500_000_000, code);
    assert!(reply.contains("allocated more than 256 MiB"), "{reply}");
}

#[test]
fn deep_and_wide_values_do_not_overflow_a_stack() {
    for (code, expected) in [
        ("local function f() redis.call('incr', 'n') f() end f()", "stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()", "stack overflow"),
        ("local t = {} t.t = t return cjson.encode(t)", "excessive nesting (257)"),
        ("return cjson.decode(('['):rep(5000))", "too many nested"),
        ("return cmsgpack.unpack(('\\145'):rep(5000))", "Too many nested"),
        ("return cmsgpack.unpack(('\\160'):rep(9000))", "stack"),
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
        ("return #('a'):rep(1e5):match(('a?'):rep(1e5))", "100000"),
        (
            "local t = {} for i = 1, 7999 do t[i] = i end return redis.call('rpush', 'l', unpack(t))",
            "7999",
        ),
        (
            "local t = {} for i = 1, 7900 do t[i] = 'k' end return #redis.call('mget', unpack(t))",
            "7900",
        ),
    ] {
        let (reply, _) = on_two_replicas(50_000_000, code);
        assert!(reply.contains(expected), "{code}: {reply}");
    }
}
/// The expected values come from a build that ran every script on this executor.
#[test]
fn the_step_limit_stops_a_script_where_it_did_when_the_log_was_written() {
    for (steps_max, body, rounds) in [
        (200_000, "local a = 0", "1643"),
        (
            200_000,
            "cjson.decode(cjson.encode({a = {1, 2.5, 'x'}, b = cmsgpack.unpack(cmsgpack.pack({c = 1}))}))",
            "103",
        ),
        (
            200_000,
            "pcall(error, 'x') pcall(redis.call, 'nothing') coroutine.wrap(function() end)()",
            "22",
        ),
        (
            200_000,
            "local t = {('x'):rep(300), 'b', 'c'} table.sort(t) table.concat(t):gsub('%a', {}, 5) next(t)",
            "110",
        ),
        (
            200_000,
            "loadstring('return ' .. ('1 + '):rep(50) .. 1)() struct.pack('i', bit.bor(1, 2))",
            "130",
        ),
        (
            30_000_000,
            "kept = #kept < 2^23 and kept .. kept or kept; count = count + 1 if count < 30 then local _ = kept .. count end",
            "55725",
        ),
    ] {
        let code =
            format!("local kept, count = 'x', 0 while true do redis.call('incr', 'n') {body} end");
        assert_eq!(on_two_replicas(steps_max, &code).1, quote(rounds.as_bytes()), "{body}");
    }
}

#[test]
fn long_keys_have_the_order_that_they_had_when_the_log_was_written() {
    let code = "local t, order = {}, '' for i = 1, 9 do t[('key'):rep(20) .. i] = i end
        for _, i in pairs(t) do order = order .. i end return order";
    assert_eq!(Session::deterministic().eval(code), quote(b"213497586"));
}
