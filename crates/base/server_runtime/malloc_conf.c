// The options of jemalloc. Each arena keeps freed memory for its own threads, and the default is
// four arenas per core. A fixed number makes a process need the same memory on any machine.
const char *_rjem_malloc_conf = "narenas:4";
