// Package reports caches the lists and sizes that take too long to compute for each page. They
// cover all repositories, so the caller filters them for the viewer.
package reports
