package clocktest

import "time"

// AvoidMidnight waits for the next UTC day if it begins within three minutes. It is for tests on
// the real clock whose events must all have the same date.
func AvoidMidnight() {
	const day = 24 * time.Hour
	if left := time.Until(time.Now().Truncate(day).Add(day)); left < 3*time.Minute {
		time.Sleep(left + time.Second)
	}
}
