"""The file system: WebHDFS, `quorate fs`, stock clients, and chunks and the namespace under faults."""
