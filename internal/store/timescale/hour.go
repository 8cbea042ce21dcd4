//go:build !shorthours

package timescale

import "time"

// Hour is the unit of all grace periods. In normal builds it is a real hour.
const Hour = time.Hour

// Epoch is earlier than the start of any grace period. A clock that shows an earlier time is wrong.
var Epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
