"""MapReduce: `quorate mr`, Hadoop Streaming, mrjob, the sandbox of tasks, and faults under jobs."""
