//! Tests scripts that hit their limits or run on replicas with different histories. Also compares
//! our pattern matcher with Lua's own.

use crate::support::{Session, quote, split};
use quorate_contracts::Random;

fn eval(session: &mut Session, code: &str) -> String {
    session.call(&["EVAL".into(), code.into(), "0".into()])
}

/// Runs a script on a new interpreter and on a used one, and checks that the results agree. Returns
/// the reply and the value of the key `n`.
fn on_two_replicas(steps_max: u32, code: &str) -> (String, String) {
    let warm_up =
        "local function deep(n) return n > 0 and deep(n - 1) .. n or '' end return #deep(300)";
    let [new, used] = [0, 3].map(|rounds| {
        let mut session = Session::new();
        (0..rounds).for_each(|_| assert_eq!(eval(&mut session, warm_up), "792"));
        session.call(&split(&format!("CONFIG SET script-max-steps {steps_max}")));
        let reply = eval(&mut session, code);
        assert_eq!(eval(&mut session, "return redis.call('ping')"), "PONG", "after {code}");
        (reply, session.call(&split("GET n")))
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
    assert_eq!(eval(&mut Session::new(), code), "100007");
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

#[test]
fn an_error_without_a_message_is_reported_as_unknown() {
    assert!(eval(&mut Session::new(), "error({})").starts_with("(error) ERR unknown error"));
}

#[test]
fn the_cache_evicts_only_scripts_from_eval() {
    let mut session = Session::new();
    let pinned = session.call(&split("SCRIPT LOAD return"));
    let oldest = eval(&mut session, "return redis.sha1hex('--0')");
    (0..=10_000).for_each(|number| drop(eval(&mut session, &format!("--{number}"))));
    assert_eq!(session.call(&split(&format!("SCRIPT EXISTS {pinned} {oldest}"))), "[1, 0]");
    assert_eq!(session.keyspace.stats().cached_scripts, 10_001);
}

fn text_of(random: &mut Random, pieces: &str, count_max: u64) -> String {
    let pieces: Vec<_> = pieces.split(' ').collect();
    (0..random.between(0, count_max))
        .map(|_| pieces[random.below(pieces.len() as u64) as usize])
        .collect()
}

#[test]
fn patterns_match_as_in_stock_lua() {
    const ITEMS: &str = "a b . a* b+ .- a? .* %d %A+ [ab]- [^a] []a-c%d]* () (a*) (.) ((a)b?) (.)%1 %b() %f[%a] %( ^ $";
    const USES: &str = "local text, pattern, from = unpack(ARGV)
        local out = {}
        local function note(...) out[#out + 1] = table.concat({...}, ',') return #out % 2 == 0 and #out end
        note(text:find(pattern, from)) note(text:find(pattern, from, true)) note(text:match(pattern, from))
        note(text:gsub(pattern, '<%0%1%%>')) note(text:gsub(pattern, note)) note(text:gsub(pattern, {a = 1}, 2))
        for a, b in text:gmatch(pattern) do note(a, b) end
        return table.concat(out, ' ')";
    let (mut session, stock) = (Session::new(), mlua::Lua::new());
    for seed in 0..2000 {
        let random = &mut Random::new(seed);
        let args = [
            text_of(random, "a a b 1 ( )", 8),
            text_of(random, ITEMS, 4),
            (random.below(12) as i64 - 6).to_string(),
        ];
        stock.globals().set("ARGV", args.clone()).unwrap();
        let expected: String = stock.load(USES).eval().unwrap();
        let found = session.call(&["EVAL", USES, "0", &args[0], &args[1], &args[2]].map(Vec::from));
        assert_eq!(found, quote(expected.as_bytes()), "seed {seed}: {args:?}");
    }
}

#[test]
fn library_parsers_do_not_crash_on_random_input() {
    const PIECES: &str = "[ ] { } \" \\ \\u d83d : , 1 - e null % ( ) %b %f ^ c0 i 9 ! s \u{0} \u{91} \u{701} \u{3c1}";
    const USES: &str = "local a, b = unpack(ARGV)
        pcall(string.gsub, a, b, a) pcall(struct.unpack, a, b) pcall(struct.pack, a, 1, b) pcall(cmsgpack.unpack, a)
        local ok, value = pcall(cjson.decode, a)
        return not ok or cjson.encode(cmsgpack.unpack(cmsgpack.pack(value))) == cjson.encode(value)";
    let mut session = Session::new();
    for seed in 0..2000 {
        let random = &mut Random::new(seed);
        let (a, b) = (text_of(random, PIECES, 5), text_of(random, PIECES, 5));
        assert_eq!(
            session.call(&["EVAL", USES, "0", &a, &b].map(Vec::from)),
            "1",
            "seed {seed}: {a:?} {b:?}"
        );
    }
}
