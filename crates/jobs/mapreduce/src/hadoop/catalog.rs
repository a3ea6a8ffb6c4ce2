//! What Quorate knows about Hadoop's settings, apart from those that it obeys.
//!
//! The names come from `mapred-default.xml`, Hadoop's table of deprecated names, and the sources of
//! Streaming and of the text formats. A name that ends with `*` is a prefix.

/// Older names of settings, with their current names.
pub(super) const RENAMED: &[(&str, &str)] = &[
    ("dfs.umaskmode", "fs.permissions.umask-mode"),
    ("fs.default.name", "fs.defaultFS"),
    ("io.sort.mb", "mapreduce.task.io.sort.mb"),
    ("job.end.notification.url", "mapreduce.job.end-notification.url"),
    (
        "key.value.separator.in.input.line",
        "mapreduce.input.keyvaluelinerecordreader.key.value.separator",
    ),
    ("map.output.key.field.separator", "mapreduce.map.output.key.field.separator"),
    ("mapred.cache.archives", "mapreduce.job.cache.archives"),
    ("mapred.cache.files", "mapreduce.job.cache.files"),
    ("mapred.input.dir", "mapreduce.input.fileinputformat.inputdir"),
    ("mapred.input.dir.recursive", "mapreduce.input.fileinputformat.input.dir.recursive"),
    ("mapred.input.format.class", "mapreduce.job.inputformat.class"),
    ("mapred.job.map.memory.mb", "mapreduce.map.memory.mb"),
    ("mapred.job.name", "mapreduce.job.name"),
    ("mapred.job.reduce.memory.mb", "mapreduce.reduce.memory.mb"),
    ("mapred.line.input.format.linespermap", "mapreduce.input.lineinputformat.linespermap"),
    ("mapred.linerecordreader.maxlength", "mapreduce.input.linerecordreader.line.maxlength"),
    ("mapred.map.child.env", "mapreduce.map.env"),
    ("mapred.map.max.attempts", "mapreduce.map.maxattempts"),
    ("mapred.map.tasks", "mapreduce.job.maps"),
    ("mapred.map.tasks.speculative.execution", "mapreduce.map.speculative"),
    ("mapred.max.map.failures.percent", "mapreduce.map.failures.maxpercent"),
    ("mapred.max.reduce.failures.percent", "mapreduce.reduce.failures.maxpercent"),
    ("mapred.max.split.size", "mapreduce.input.fileinputformat.split.maxsize"),
    ("mapred.min.split.size", "mapreduce.input.fileinputformat.split.minsize"),
    ("mapred.output.compress", "mapreduce.output.fileoutputformat.compress"),
    ("mapred.output.compression.codec", "mapreduce.output.fileoutputformat.compress.codec"),
    ("mapred.output.format.class", "mapreduce.job.outputformat.class"),
    ("mapred.output.key.comparator.class", "mapreduce.job.output.key.comparator.class"),
    ("mapred.output.value.groupfn.class", "mapreduce.job.output.group.comparator.class"),
    ("mapred.partitioner.class", "mapreduce.job.partitioner.class"),
    ("mapred.reduce.child.env", "mapreduce.reduce.env"),
    ("mapred.reduce.max.attempts", "mapreduce.reduce.maxattempts"),
    ("mapred.reduce.tasks", "mapreduce.job.reduces"),
    ("mapred.reduce.tasks.speculative.execution", "mapreduce.reduce.speculative"),
    ("mapred.skip.map.max.skip.records", "mapreduce.map.skip.maxrecords"),
    ("mapred.skip.reduce.max.skip.groups", "mapreduce.reduce.skip.maxgroups"),
    ("mapred.task.timeout", "mapreduce.task.timeout"),
    ("mapred.text.key.comparator.options", "mapreduce.partition.keycomparator.options"),
    ("mapred.text.key.partitioner.options", "mapreduce.partition.keypartitioner.options"),
    ("mapred.textoutputformat.separator", "mapreduce.output.textoutputformat.separator"),
    ("mapred.working.dir", "mapreduce.job.working.dir"),
];

const JAVA: &str = "Quorate cannot run Java classes";
const TEXT: &[&str] = &["org.apache.hadoop.io.Text"];
const ALL_TASKS: &str =
    "a job succeeds only if all its tasks do; see mapreduce.map.skip.maxrecords";

/// Settings that change Hadoop's result: the name, the values that change nothing, and the reason
/// for refusing any other value.
const REFUSED: &[(&str, &[&str], &str)] = &[
    ("aggregate.max.num.unique.values", &[], "UniqValueCount counts all values"),
    ("aggregator.descriptor.*", &[], JAVA),
    (
        "fs.defaultFS",
        &["hdfs:*", "webhdfs:*", "swebhdfs:*"],
        "start a local path with file: instead",
    ),
    (
        "fs.permissions.umask-mode",
        &["022", "22", "0022"],
        "change the output's mode with `hadoop fs -chmod`",
    ),
    ("mapred.input.dir.formats", &[], JAVA),
    ("mapred.input.dir.mappers", &[], JAVA),
    ("mapred.mapoutput.key.class", TEXT, JAVA),
    ("mapred.mapoutput.value.class", TEXT, JAVA),
    ("mapred.output.key.class", TEXT, JAVA),
    ("mapred.output.value.class", TEXT, JAVA),
    ("mapreduce.input.multipleinputs.*", &[], JAVA),
    ("mapreduce.job.encrypted-intermediate-data", &["false"], "map output is stored unencrypted"),
    ("mapreduce.job.end-notification.url", &[], "wait for the job with `quorate mr status --wait`"),
    ("mapreduce.job.output.key.class", TEXT, JAVA),
    ("mapreduce.job.output.value.class", TEXT, JAVA),
    ("mapreduce.job.working.dir", &[], "use absolute paths"),
    ("mapreduce.map.failures.maxpercent", &["0"], ALL_TASKS),
    ("mapreduce.map.output.key.class", TEXT, JAVA),
    ("mapreduce.map.output.value.class", TEXT, JAVA),
    ("mapreduce.reduce.failures.maxpercent", &["0"], ALL_TASKS),
    ("mapreduce.totalorderpartitioner.path", &[], "TotalOrderPartitioner samples the keys itself"),
    ("stream.addenvironment", &[], "use -cmdenv"),
    ("stream.combine.streamprocessor", &[], "use -combiner"),
    ("stream.map.streamprocessor", &[], "use -mapper"),
    ("stream.recordreader.*", &[], JAVA),
    ("stream.reduce.streamprocessor", &[], "use -reducer"),
    ("total.order.partitioner.path", &[], "TotalOrderPartitioner samples the keys itself"),
];

/// Settings that tune Java, YARN or the shuffle, and cannot change a job's output.
#[rustfmt::skip]
const HARMLESS: &[&str] = &[
    "dfs.block.size", "dfs.blocksize", "dfs.client.*", "io.compression.codecs", "io.file.buffer.size",
    "io.sort.*", "ipc.*", "map.sort.class", "min.num.spills.for.combine", "yarn.*", "zlib.compress.*",
    "mapred.child.java.opts", "mapred.compress.map.output", "mapred.create.symlink", "mapred.job.priority",
    "mapred.job.queue.name", "mapred.job.reuse.jvm.num.tasks", "mapred.job.shuffle.*", "mapred.job.tracker",
    "mapred.map.child.java.opts", "mapred.map.output.compression.codec", "mapred.output.compression.type",
    "mapred.reduce.child.java.opts", "mapred.reduce.parallel.copies", "mapred.reduce.slowstart.completed.maps",
    "mapred.skip.attempts.to.start.skipping", "mapred.skip.mode.enabled", "mapred.submit.replication",
    "mapreduce.am.*", "mapreduce.app-submission.*", "mapreduce.application.*", "mapreduce.client.*",
    "mapreduce.fileoutputcommitter.algorithm.version", "mapreduce.framework.name", "mapreduce.ifile.*",
    "mapreduce.input.fileinputformat.list-status.num-threads", "mapreduce.input.fileinputformat.split.minsize.per.*",
    "mapreduce.job.classloader*", "mapreduce.job.classpath.*", "mapreduce.job.counters.*",
    "mapreduce.job.heap.memory-mb.ratio", "mapreduce.job.jvm.numtasks", "mapreduce.job.max.split.locations",
    "mapreduce.job.maxtaskfailures.per.tracker", "mapreduce.job.priority", "mapreduce.job.queuename",
    "mapreduce.job.reduce.slowstart.completedmaps", "mapreduce.job.reducer.*", "mapreduce.job.speculative.*",
    "mapreduce.job.split.metainfo.maxsize", "mapreduce.job.tags", "mapreduce.job.ubertask.*",
    "mapreduce.job.user.classpath.first", "mapreduce.jobhistory.*", "mapreduce.jobtracker.*", "mapreduce.jvm.*",
    "mapreduce.map.combine.minspills", "mapreduce.map.cpu.vcores", "mapreduce.map.java.opts",
    "mapreduce.map.log.level", "mapreduce.map.output.compress", "mapreduce.map.output.compress.codec",
    "mapreduce.map.sort.spill.percent", "mapreduce.output.fileoutputformat.compress.type",
    "mapreduce.reduce.cpu.vcores", "mapreduce.reduce.input.buffer.percent", "mapreduce.reduce.java.opts",
    "mapreduce.reduce.log.level", "mapreduce.reduce.markreset.buffer.percent", "mapreduce.reduce.merge.*",
    "mapreduce.reduce.shuffle.*", "mapreduce.shuffle.*", "mapreduce.task.combine.progress.records",
    "mapreduce.task.exit.timeout*", "mapreduce.task.io.sort.factor", "mapreduce.task.merge.progress.records",
    "mapreduce.task.skip.start.attempts", "mapreduce.task.userlog.limit.kb", "mapreduce.tasktracker.*",
    "stream.joindelay.milli", "stream.minRecWrittenToEnableSkip_", "stream.tmpdir",
];

/// The names that belong to Hadoop. All others belong to the user's scripts.
#[rustfmt::skip]
const NAMESPACES: &[&str] = &[
    "dfs.*", "fs.*", "hadoop.*", "io.*", "keep.*", "key.value.*", "map.*", "mapred.*", "mapreduce.*", "num.key.*",
    "reduce.*", "stream.*", "textinputformat.*", "textoutputformat.*", "xmlinput.*",
];

/// What happens to a setting that the job does not use.
#[derive(PartialEq, Eq)]
pub(super) enum Verdict {
    Harmless,
    Refused(&'static str),
    /// It is one of Hadoop's, and has no effect here.
    Unknown,
    /// It is the user's own.
    Foreign,
}

pub(super) fn judge(name: &str, value: &str) -> Verdict {
    let is_hadoops = is_listed(NAMESPACES, name);
    match REFUSED.iter().find(|(pattern, ..)| is_listed(&[pattern], name)) {
        Some((_, harmless, _)) if value.is_empty() || is_listed(harmless, value.trim()) => {
            Verdict::Harmless
        }
        Some((.., reason)) => Verdict::Refused(reason),
        None if is_listed(HARMLESS, name) => Verdict::Harmless,
        None if is_hadoops && name.ends_with(".class") => Verdict::Refused(JAVA),
        None if is_hadoops => Verdict::Unknown,
        None => Verdict::Foreign,
    }
}

fn is_listed(patterns: &[&str], text: &str) -> bool {
    patterns
        .iter()
        .any(|it| it.strip_suffix('*').map_or(*it == text, |prefix| text.starts_with(prefix)))
}
