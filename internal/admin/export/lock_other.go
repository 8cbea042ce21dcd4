//go:build !linux && !darwin

package export

import "os"

func lock(*os.File) (bool, error) { return true, nil }
