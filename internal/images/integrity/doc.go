// Package integrity checks that everything a registry stores is consistent, and
// repairs what is not. It implements fsck.
package integrity
