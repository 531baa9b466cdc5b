// The rocksdb crate's options destroy their write buffer manager if they have one, and RocksDB 7.8
// lacks that function. Janus never creates a write buffer manager, so this is never called.
// The definition is weak because later versions have their own.

#include <stdlib.h>

__attribute__((weak)) void rocksdb_write_buffer_manager_destroy(void *manager) {
    (void)manager;
    abort();
}
