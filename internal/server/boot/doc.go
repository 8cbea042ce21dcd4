// Package boot opens the storage and makes it fit to serve, which can include a conversion or a
// recovery from the bucket. Meanwhile, it answers requests with the progress.
package boot
