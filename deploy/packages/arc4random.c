// Debian 12's libstdc++.a calls arc4random for std::random_device, and glibc has it only from 2.36.
// This definition lets the programs run on glibc 2.34.

#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

// Weak, because the linker reads this object once for each -lstdc++.
__attribute__((weak, visibility("hidden"))) uint32_t arc4random(void) {
    uint32_t value;
    // The function cannot report an error, so glibc's aborts too.
    if (getentropy(&value, sizeof value) != 0) {
        abort();
    }
    return value;
}
