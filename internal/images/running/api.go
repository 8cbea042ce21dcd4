package running

// This file has the documents of the JSON API that the server and the commands share.

// Receipt is the response to a report. It counts tags and digests separately.
type Receipt struct {
	Environment Environment `json:"environment"`
	// Others is the number of references of other registries, and OtherHosts names these
	// registries.
	Others     int      `json:"others"`
	OtherHosts []string `json:"other_hosts"`
	// Denied lists the references in repositories on which the reporter may not report.
	Denied  []string  `json:"denied"`
	Missing []Missing `json:"missing"`
	// Warning says why the images may not be protected, or is "".
	Warning string `json:"warning,omitempty"`
}

// EnvironmentList lists environments.
type EnvironmentList struct {
	Environments []Environment `json:"environments"`
}

// Release is the response to Confirm or Remove.
type Release struct {
	Environment string `json:"environment"`
	Images      int    `json:"images"` // the number of affected tags and digests
}
