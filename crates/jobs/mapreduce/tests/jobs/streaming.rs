//! MR-1: any executable can act as a mapper or reducer, following the rules of Hadoop Streaming.

use crate::harness::{Folder, streaming, translate};

#[test]
fn hadoop_streaming_options_produce_the_expected_output() {
    let cases: &[(&str, &str, &[&str])] = &[
        ("-mapper cat -reducer cat", "b\t1\t2\na\n", &["a\t\nb\t1\t2\n"]),
        ("-mapper cat -reducer NONE", "b\na\n", &["b\t\na\t\n"]),
        ("-numReduceTasks 3", "a\nb\nc\né\n", &["b\t\n", "c\t\n", "a\t\né\t\n"]),
        ("-Dmapred.reduce.tasks=2 -reducer 'echo ran'", "a\n", &["ran\t\n", ""]),
        ("-numReduceTasks 2 -lazyOutput", "a\n", &["a\t\n"]),
        ("-mapper false -D stream.non.zero.exit.is.failure=false", "a\n", &[""]),
        (
            "-D stream.map.output.field.separator=. -D stream.num.map.output.key.fields=2",
            "a.b.c.d\n",
            &["a.b\tc.d\n"],
        ),
        ("-D mapred.textoutputformat.separator=,", "a\tb\n", &["a,b\n"]),
        (
            "-inputformat KeyValueTextInputFormat -D key.value.separator.in.input.line==",
            "a=b=c\n",
            &["a\tb=c\n"],
        ),
        (
            "-cmdenv 'A=b c' -D my.key=d -mapper 'printenv A my_key map_input_length'",
            "a\n",
            &["2\t\nb c\t\nd\t\n"],
        ),
        (
            "-reducer aggregate",
            "LongValueSum:a\t2\nLongValueSum:a\t3\nUniqValueCount:b\tx\nUniqValueCount:b\tx\nStringValueMin:c\tp\nStringValueMin:c\tq\n",
            &["a\t5\nc\tp\nb\t1\n"],
        ),
        (
            "-D stream.num.map.output.key.fields=2 -numReduceTasks 2 -combiner cat \
             -partitioner KeyFieldBasedPartitioner -D mapreduce.partition.keypartitioner.options=-k1,1 \
             -D mapred.output.key.comparator.class=KeyFieldBasedComparator -D mapred.text.key.comparator.options=-k2,2nr",
            "a\t9\tx\nb\t1\ty\na\t10\tz\n",
            &["b\t1\ty\n", "a\t10\tz\na\t9\tx\n"],
        ),
    ];
    for (options, input, parts) in cases {
        assert_eq!(Folder::with_input(input).run(streaming(options)).parts, *parts, "{options}");
    }
}

#[test]
fn unsupported_options_are_refused_by_name() {
    for (options, name) in [
        ("-partitioner com.example.HashPartitioner", "com.example.HashPartitioner"),
        (
            "-outputformat org.apache.hadoop.mapred.SequenceFileOutputFormat",
            "SequenceFileOutputFormat",
        ),
        ("-io typedbytes", "-io"),
        ("-numReduceTasks many", "`many`"),
        ("-mapper python map.py", "`map.py`"),
        ("-mapper \"'\"", "unclosed quote"),
        ("-reducer", "needs a value"),
    ] {
        assert!(translate(options).unwrap_err().to_string().contains(name), "{options}");
    }
}

#[test]
fn commas_separate_inputs_except_in_braces() {
    assert_eq!(streaming("-input a,b{c,d} e").request.inputs, ["in", "a", "b{c,d}", "e"]);
}

#[test]
fn a_mapper_may_stop_reading() {
    let ran = Folder::with_input(format!("{}\n", "a".repeat(999)).repeat(1000))
        .run(streaming("-mapper 'head -c 1'"));
    assert_eq!((ran.text().as_str(), ran.counter("Map input records")), ("a\t\n", 1000));
}

#[test]
fn output_is_not_uploaded_while_the_command_runs() {
    let text = format!("k\t{}\n", "a".repeat(999)).repeat(1000);
    let mapper = "sh -c 'cat; test ! -e ${mapreduce_task_output_dir#file:}'";
    assert!(
        Folder::with_input(&text)
            .run(streaming(&format!("-reducer NONE -mapper {mapper:?}")))
            .text()
            == text
    );
}

/// MR-8
#[test]
fn stderr_carries_counters_and_the_log() {
    let folder = Folder::with_input(
        "reporter:counter:G,n,2\nhello\nreporter:counter:G,n,3\nreporter:counter:G,a,b,1\n",
    );
    let ran = folder.run(streaming("-mapper 'sh -c \"cat >&2\"'"));
    assert_eq!(ran.status.counters["G"]["n"], 5);
    assert_eq!(
        ran.log,
        "hello\nignored, because it is not GROUP,NAME,AMOUNT: reporter:counter:G,a,b,1\n"
    );
}

const ZIP: &[u8] = include_bytes!("../fixtures/words.zip");

#[test]
fn files_folders_and_archives_appear_in_the_working_folder() {
    let folder = Folder::with_input("");
    folder.write("lib/one", "one\n");
    folder.write("words.zip", ZIP);
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_dir_all("", folder.path("lib")).unwrap();
    folder.write("lib.tar", tar.into_inner().unwrap());
    let options = "-files lib,lib/one#1 -archives words.zip#z,lib.tar -reducer NONE -mapper 'cat 1 lib/one lib.tar/one z/stored z/d/deflated'";
    assert_eq!(folder.run(streaming(options)).text(), "one\t\none\t\none\t\ntwo\t\nthree\t\n");
}

#[test]
fn a_zip_with_corruption_or_path_traversal_is_refused() {
    for (good, bad, cause) in [
        ("two", "owt", "checksum"),
        ("stored", "../red", "outside"),
        ("stored", "/tored", "outside"),
        ("PK\x01", "...", "damaged"),
        ("PK\x05", "...", "truncated"),
    ] {
        let folder = Folder::with_input("");
        let mut zip = ZIP.to_vec();
        let at = memchr::memmem::rfind(ZIP, good.as_bytes()).unwrap();
        zip[at..at + bad.len()].copy_from_slice(bad.as_bytes());
        folder.write("z", zip);
        let spec = folder.plan(streaming("-archives z")).unwrap();
        let error = quorate_mapreduce::local::run(&spec, crate::harness::QUIET, 1).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}
