//go:build shorthours

package timescale

import "time"

// Hour is the unit of all grace periods, shortened so that tests can watch them expire.
const Hour = time.Second

// Epoch is earlier than the start of any grace period, because no test runs for 1000 of these hours.
var Epoch = time.Now().Add(-1000 * Hour)
