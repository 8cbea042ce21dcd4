package running

// This file has the documents of the JSON API that the server and the commands share.

// Receipt describes the outcome of a report.
//
// In its counts, a tag and a digest are two references, even if they name the same image.
type Receipt struct {
	Environment Environment `json:"environment"`
	// The number of references of other registries.
	Others     int       `json:"others"`
	OtherHosts []string  `json:"other_hosts"`
	Denied     []string  `json:"denied"` // the references for which the reporter lacks the permission
	Missing    []Missing `json:"missing"`
}

// EnvironmentList lists environments.
type EnvironmentList struct {
	Environments []Environment `json:"environments"`
}

// Release is the response to a request that releases images from protection, either by confirming
// that they no longer run (Confirm) or by removing their environment (Remove).
type Release struct {
	Environment string `json:"environment"`
	Images      int    `json:"images"` // the number of affected tags and digests
}
