//go:build !linux

package backup

import "os"

func lock(*os.File) (bool, error) { return true, nil }

// syncAll leaves it to the system when files become durable.
func syncAll(string) error { return nil }
