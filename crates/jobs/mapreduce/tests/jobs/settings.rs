//! Each of Hadoop's settings works, is harmless, is refused by name, or gets a warning.

use quorate_contracts::Random;

use crate::harness::{Folder, streaming, translate};

#[test]
fn settings_that_change_the_output_are_obeyed() {
    for (options, input, output) in [
        ("-D textinputformat.record.delimiter=|", "b|a|c", "a\t\nb\t\nc\t\n"),
        (
            "-D mapreduce.input.linerecordreader.line.maxlength=4",
            "\u{feff}ab\nabc\nde\r\nfgh",
            "ab\t\nfgh\t\n",
        ),
        (
            "-D stream.map.input.ignoreKey=true -inputformat NLineInputFormat",
            "x\t1\ny\t2\n",
            "x\t1\ny\t2\n",
        ),
        (
            "-D stream.map.input.ignoreKey=true -inputformat KeyValueTextInputFormat",
            "x\t1\n",
            "1\t\n",
        ),
        ("-D stream.map.input.ignoreKey=false", "ab\nc\n", "0\tab\n3\tc\n"),
        ("-D stream.map.input=keyonlytext -inputformat KeyValueTextInputFormat", "x\t1\n", "x\t\n"),
        ("-D stream.map.output=keyonlytext -reducer NONE", "a,1\nb\t\n", "a,1\nb\t\n"),
        ("-D stream.reduce.input=keyonlytext -reducer cat", "a\t1\n", "a\t\n"),
        ("-D stream.reduce.output=keyonlytext -reducer 'cut -f1'", "a,1\n", "a,1\n"),
        (
            "-io keyonlytext -inputformat KeyValueTextInputFormat -combiner uniq -reducer cat",
            "a\t1\na\t2\n",
            "a\n",
        ),
        (
            "-inputformat KeyValueTextInputFormat -D key.value.separator.in.input.line=::",
            "a::b\n",
            "a\t:b\n",
        ),
        (
            "-D mapred.child.env=A=1,B=${A}x$A -D mapreduce.reduce.env.C=3 -mapper 'printenv A B'",
            "",
            "1\t\n1x1\t\n",
        ),
        (
            "-D mapreduce.map.env=C=2 -D mapreduce.reduce.env.C=3 -reducer 'printenv C'",
            "a\n",
            "3\t\n",
        ),
        ("-D stream.jobconf.truncate.limit=2 -D my=long -mapper 'printenv my'", "", "lo\t\n"),
        ("-D mapred.cache.files=in/a#linked -mapper 'cat linked'", "a\n", "a\t\n"),
        (r"-mapper 'tr ,# \t-'", "a,b#c\n", "a\tb-c\n"),
    ] {
        assert_eq!(Folder::with_input(input).run(streaming(options)).text(), output, "{options}");
    }
}

#[test]
fn splits_of_any_size_yield_each_delimited_record_once() {
    for (seed, delimiter) in (1..).zip(["|", "</r>", "||", "|a|", "</r>", "a|"]) {
        let mut random = Random::new(seed);
        let text: String =
            (0..20).map(|_| ["a", "|", "</", delimiter][random.below(4) as usize]).collect();
        let options = format!(
            "-D 'textinputformat.record.delimiter={delimiter}' -D mapred.max.split.size={seed} -reducer NONE"
        );
        let expected: String =
            text.split_terminator(delimiter).flat_map(|record| [record, "\t\n"]).collect();
        assert_eq!(Folder::with_input(&text).run(streaming(&options)).text(), expected, "{text}");
    }
}

#[test]
fn subfolders_and_the_success_file_follow_their_settings() {
    let folder = Folder::with_input("new\n");
    folder.write("in/archive/b", "old\n");
    let skip = "-D mapreduce.input.fileinputformat.input.dir.nonrecursive.ignore.subdirs=true";
    assert_eq!(
        folder.run(streaming(&format!("{skip} -D mapred.input.dir.recursive=true"))).text(),
        "new\t\nold\t\n"
    );
    let bare = format!("{skip} -D mapreduce.fileoutputcommitter.marksuccessfuljobs=false");
    assert_eq!(folder.run(streaming(&bare)).text(), "new\t\n");
    assert_eq!(folder.names("out"), ["part-00000"]);
    std::fs::remove_dir_all(folder.path("out")).unwrap();
    let refusal = folder.plan(streaming("-D mapred.input.dir.recursive=false")).unwrap_err();
    assert!(refusal.to_string().contains("archive is a folder"));
}

#[test]
fn the_reporter_prefix_can_be_changed() {
    let ran = Folder::with_input("r:counter:G,n,2\n")
        .run(streaming("-D stream.stderr.reporter.prefix=r: -mapper 'sh -c \"cat >&2\"'"));
    assert_eq!(ran.counter("n"), 2);
}

#[test]
fn settings_that_cannot_be_obeyed_are_refused_by_name() {
    for setting in [
        "mapred.output.value.groupfn.class=KeyFieldBasedComparator",
        "mapreduce.input.pathFilter.class=com.example.Filter",
        "mapred.mapper.class=com.example.Mapper",
        "mapreduce.map.output.key.class=org.apache.hadoop.io.IntWritable",
        "mapreduce.map.failures.maxpercent=5",
        "mapreduce.totalorderpartitioner.path=/cuts",
        "stream.map.output=rawbytes",
        "stream.recordreader.begin=<page>",
        "fs.default.name=file:///",
        "fs.permissions.umask-mode=077",
        "mapreduce.map.memory.mb=2g",
        "mapreduce.map.env=A",
    ] {
        let error = translate(&format!("-D '{setting}'")).unwrap_err().to_string();
        assert!(error.contains(setting.split('=').next().unwrap()), "{error}");
    }
}

#[test]
fn a_setting_without_effect_gets_a_warning_unless_it_is_harmless_or_the_users_own() {
    for (options, warning) in [
        ("-D mapreduce.job.running.map.limit=2", "mapreduce.job.running.map.limit has no effect"),
        ("-D mapreduce.job.reduce=2", "did you mean mapreduce.job.reduces?"),
        ("-D stream.map.input.ignorekey=true", "did you mean stream.map.input.ignoreKey?"),
        ("-D mapred.text.key.comparator.options=-n", "KeyFieldBasedComparator"),
        ("-D num.key.fields.for.partition=1", "-partitioner"),
        ("-D mapred.output.compression.codec=GzipCodec", "compress=true"),
        (r"-D 'stream.map.output.field.separator=\t'", r"$'\t'"),
        ("-mapper 'a.py | b.py'", "without a shell"),
    ] {
        let warnings = translate(options).unwrap().warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(warning)), "{warnings:?}");
    }
    let quiet = "-D my.limit=3 -D mapreduce.job.queuename=a -D yarn.app.mapreduce.am.resource.mb=9 -D mapred.job.name=b \
                 -D mapreduce.map.java.opts=-Xmx1g -D fs.defaultFS=hdfs://a -D mapreduce.map.failures.maxpercent=0";
    assert_eq!(translate(quiet).unwrap().warnings, [""; 0]);
}
