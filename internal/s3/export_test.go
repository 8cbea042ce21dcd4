package s3

import "time"

// SetDownloadTimeout replaces downloadTimeout for a client.
func SetDownloadTimeout(c Client, d time.Duration) { c.(*client).downloadTimeout = d }
