//! MR-2: spills and merges give the same result as a stable in-memory sort.

use quorate_contracts::Random;
use quorate_mapreduce::fields::KeyFields;
use quorate_mapreduce::plan::Request;
use quorate_mapreduce::standard;

use crate::harness::{Folder, streaming};

/// Generates a random key. Keys are often equal, are prefixes of each other, or differ only after
/// many bytes.
fn key(random: &mut Random) -> String {
    let common = "k".repeat([0, 5, 6, 13, 200][random.below(5) as usize]);
    (0..random.below(4)).fold(common, |key, _| key + ["\0", "k", "é"][random.below(3) as usize])
}

/// MR-2: a reduce sees its keys in order.
#[test]
fn equal_keys_keep_the_order_of_the_input() {
    // The cases cover an in-memory sort, a few spills, too many spills for one merge, and too many
    // maps for one merge.
    for (seed, maps, reduces, sort_bytes) in
        [(1, 1, 1, 1 << 20), (2, 3, 4, 9000), (3, 1, 1, 500), (4, 300, 1, 1 << 20)]
    {
        let mut random = Random::new(seed);
        let mut lines: Vec<_> =
            (0..3000).map(|at| format!("{}\t{at}\n", key(&mut random))).collect();
        let mut request = Request { reduces: Some(reduces), ..standard::sort() };
        request.splitting.maps = Some(maps);
        request.job.sort_bytes = sort_bytes;
        request.job.key_separator = Some("\t".into());
        let ran = Folder::with_input(lines.concat()).run(request);
        lines.sort_by(|a, b| a.split('\t').next().cmp(&b.split('\t').next()));
        assert!(ran.text() == lines.concat(), "seed {seed}");
        assert_eq!(ran.counter("Spilled Records") > 3000, seed > 1, "seed {seed}");
    }
}

#[test]
fn a_record_may_be_larger_than_the_sort_buffer() {
    let long = "b".repeat(300_000);
    let mut request = standard::sort();
    request.job.sort_bytes = 1000;
    let ran = Folder::with_input(format!("c\n{long}\na\n")).run(request);
    assert!(ran.text() == format!("a\n{long}\nc\n"));
    assert!(ran.counter("Map output materialized bytes") < 30_000, "runs are compressed");
}

#[test]
fn sampling_balances_input_that_is_already_sorted() {
    let text: String = (0..4000).map(|at| format!("https://example.org/{at:05}\n")).collect();
    let ran = Folder::with_input(&text).run(Request { reduces: Some(4), ..standard::sort() });
    assert!(ran.text() == text);
    assert!(ran.parts.iter().all(|part| (900..1100).contains(&part.lines().count())));
}

#[test]
fn fields_sort_as_in_gnu_sort() {
    for (options, sorted) in [
        (
            "-n",
            "-10 -9.5 -9 -0 0 x .05 0.5 007 7.0 10 99999999999999999999998 99999999999999999999999",
        ),
        ("-r", "b ab a"),
        ("-k2,2nr -k1,1", "z,10 a,9 b,9 missing c,-1"),
        ("-k1,1r -k2n", "ab,1 a,2 a,10"),
        ("-k 1.2,1.3", "zaaz yabz xb"),
        ("-k2", "c,a b,a,a a,b"),
    ] {
        let mut request = Request { reduces: Some(2), ..standard::sort() };
        request.job.order = Some(KeyFields::parse(options, ",").unwrap());
        let ran =
            Folder::with_input(sorted.rsplit(' ').collect::<Vec<_>>().join("\n")).run(request);
        assert_eq!(ran.text().trim_end().replace('\n', " "), sorted, "{options}");
    }
    for options in ["-k0", "-k", "-kx", "-k1,2,3", "-k1.0", "2"] {
        assert!(KeyFields::parse(options, ",").is_err(), "{options}");
    }
}

#[test]
fn a_combiner_runs_at_spills_and_the_merge_and_may_reorder_its_output() {
    let mut work = streaming(
        r#"-numReduceTasks 2 -combiner "awk '{n[\$1] += \$2} END {for (k in n) print k \"\t\" n[k]}'""#,
    );
    work.request.job.sort_bytes = 6000;
    let ran =
        Folder::with_input((0..1000).map(|at| format!("{:02}\t1\n", at % 50)).collect::<String>())
            .run(work);
    assert_eq!(ran.sorted_lines(), (0..50).map(|key| format!("{key:02}\t20")).collect::<Vec<_>>());
    assert!(ran.parts.iter().all(|part| part.lines().is_sorted()));
    assert!(ran.counter("Combine input records") > 1000);
}
