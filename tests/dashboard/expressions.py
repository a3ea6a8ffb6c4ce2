"""Inputs for the dashboard's JavaScript modules, and the results that they must give."""

# A run of three servers, as docs/testing/trace.md has it: n1 leads, is cut off, n2 takes over and n1's entry 2 is replaced; then n3 crashes.
TRACE = [
    *({"t": 0, "e": "state", "n": n, "role": role, "term": 1, "base": [0, 0], "last": [0, 0], "commit": 0, "applied": 0, "durable": 0, "digest": "0"}
      for n, role in ((1, "Leader"), (2, "Follower"), (3, "Follower"))),
    {"t": 1000000, "e": "wrote", "n": 1, "mark": 1, "entries": [[1, 1], [2, 1]]},
    {"t": 1500000, "e": "sent", "n": 1, "to": 2, "id": 1, "about": "AppendEntries term 1", "arrives": []},
    {"t": 2000000, "e": "cut", "n": 1, "to": 2}, {"t": 2000000, "e": "cut", "n": 2, "to": 1},
    {"t": 2000000, "e": "cut", "n": 1, "to": 3}, {"t": 2000000, "e": "cut", "n": 3, "to": 1},
    {"t": 3000000, "e": "state", "n": 2, "role": "Leader", "term": 2, "base": [0, 0], "last": [1, 1], "commit": 1, "applied": 1, "durable": 1, "digest": "1"},
    {"t": 4000000, "e": "healed"},
    {"t": 5000000, "e": "wrote", "n": 1, "mark": 2, "truncated": 2, "entries": [[2, 2], [3, 2]]},
    {"t": 5500000, "e": "something new", "n": 1},
    {"t": 6000000, "e": "crashed", "n": 3, "noticed": False},
    {"t": 7000000, "e": "violated", "text": "Log Matching"},
]

# Expressions over the modules and that run, and their values.
EXPRESSIONS = [
    ("trace.nodes", [1, 2, 3]),
    ("trace.story.map((item) => item.text)", [
        "partition: n1 | n2 n3", "n2 is elected leader of term 2", "all links work again",
        "n1 removes its entries from 2 on, and writes 2@2 to 3@2", "n3 crashes silently", "Log Matching"]),
    ("[1, 4.9, 5].map((t) => traces.serverAt(trace, 1, t).group.terms)", [[[1, 1]], [[1, 1]], [[1, 1], [2, 2]]]),
    ("[5.9, 6].map((t) => traces.serverAt(trace, 3, t).down)", [False, True]),
    ("[1.9, 2, 4].map((t) => traces.cutAt(trace, t).size)", [0, 4, 0]),
    ("[trace.violation.t, trace.skipped, trace.messages[0].arrives.length]", [7, 1, 0]),
    ("traces.parts([1, 2, 3, 4], new Set(['1-2', '1-3', '4-1']))", [[1], [2, 3, 4]]),
    ("['RequestPreVote term 2', 'Heartbeat term 1', 'AppendEntries term 1', 'ReadAnswer term 3'].map(traces.kindOf)", ["votes", "signs", "entries", "reads"]),
    # As `board.rs` makes its steps.
    ("news.patched({ a: [1, { b: 2 }], c: 3 }, { a: { 1: { b: [4] } }, c: null, d: [[5]] })", {"a": [1, {"b": 4}], "d": [5]}),
    # Points that are sent again after a lost connection replace only those from the same time.
    (("(() => { const h = new figures.History(); h.add({ 1: [[1000, 1], [3000, 2]] }, 100); h.add({ 1: [[3010, 3], [5000, 4]] }, 100); "
     "return h.of('ops', 1).map(({ at, value }) => [at, value]); })()"), [[1100, 1], [3110, 3], [5100, 4]]),
    # A failed request for the rights is repeated.
    (("(async () => { const ask = window.fetch; window.fetch = () => Promise.reject(new Error('no connection')); const before = await edits.rights(); "
     "window.fetch = ask; return [before, (await edits.rights()).role]; })()"), [{}, "admin"]),
    # A finding overrides the summary of its own services only.
    (("['redis', 'files'].map((it) => services.withFindings(it, { health: { findings: "
     "[{ name: 'writes_refused', severity: 'error', cause: 'no room', next: 'x', services: ['redis'] }] } }, { state: 'healthy', text: 'Fine.' }))"
     ".map((it) => `${it.state}: ${it.text}`)"), ["failing: No room.", "healthy: Fine."]),
    # Without a majority, a service is not healthy, whatever its own summary says.
    (("['healthy', 'off'].map((state) => services.withFindings('jobs', { health: { findings: "
     "[{ name: 'no_majority', severity: 'error', cause: 'x', next: 'x', services: [] }] } }, { state }).state)"), ["failing", "off"]),
    # A follower that learns of a leader late does not change the time of its election.
    ("""(() => {
        const log = { name: 'other', role: 'follower', base: 0, last: 0, commit: 0, applied: 0, terms: [] };
        const card = logs.newGroup('other');
        const shown = [[1000], [1000, 60000], [60000]].map((times) => {
            const nodes = times.map((at, id) => ({ id, groups: [{ ...log, reigns: [[2, 1, at]] }] }));
            logs.fillGroup(card, { nodes, unreachable: [], members: {} }, 'other');
            return card.querySelector('.reigns').textContent;
        });
        return [shown[0].includes('n1 from'), new Set(shown).size];
    })()""", [True, 1]),
    # Elections in a row are folded into one event.
    ("""(() => {
        const list = new events.Events();
        const groups = [{ name: 'kv', reigns: [[1, 1, 10], [2, 2, 30], [3, 1, 50]] }, { name: 'files', reigns: [[1, 2, 40]] }];
        list.update([{ id: 1, unix_ms: 100, uptime_ms: 100, groups }], [], 100);
        list.setAudit([{ unix_ms: 20, user: 'ann', action: 'POST /drain/2', outcome: '200' }]);
        return list.recent.map(({ text }) => text);
    })()""", ["3 elections. n1 leads etcd. n2 leads Files.", "ann began to drain n2.", "n1 became leader of etcd in term 1.", "n1 started."]),
]
