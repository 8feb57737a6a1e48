// Ends the process with a message on an x86-64 processor that cannot run RocksDB as scripts/rocksdb
// compiles it. The static initializers of RocksDB already use SSE 4, before the check in src/main.rs.
#ifdef __x86_64__
#include <cpuid.h>
#include <stdio.h>
#include <unistd.h>

// 101 is the earliest priority that programs may use.
__attribute__((constructor(101), target("no-sse3"))) static void check_processor() {
    unsigned eax, ebx, ecx, edx;
    __cpuid(1, eax, ebx, ecx, edx);
    if ((ecx & bit_SSE4_2) && (ecx & bit_PCLMUL)) return;
    fputs("ranch: this processor lacks the instructions SSE 4.2 and PCLMUL; use a newer machine, "
          "or the processor type `host` for a virtual one\n", stderr);
    _exit(1);
}
#endif
