//go:build shorthours

package timescale

import "time"

// Hour is an hour of a program that is watched by a test.
const Hour = time.Second

// Epoch is earlier than anything that waits: no test lasts that long.
var Epoch = time.Now().Add(-1000 * Hour)
