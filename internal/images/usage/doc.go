// Package usage reports how a registry's space is used: the sizes of repositories and the blobs
// that they share, the usage of quotas, and the deleted images that can still be restored.
//
// Package db defines reviews and links.
package usage
