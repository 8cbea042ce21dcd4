//go:build !shorthours

package timescale

import "time"

// Hour is an hour.
const Hour = time.Hour

// Epoch is earlier than anything that waits. A clock that shows an earlier time is wrong.
var Epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
