package node

// syncDir does nothing, because Windows cannot sync a directory. NTFS journals the changes of
// directory entries in order.
func syncDir(string) error { return nil }

// withOwner returns err unchanged, because Windows has no numeric user IDs.
func withOwner(_ string, _ int, err error) error { return err }

// keepOwner does nothing, because files on Windows inherit their permissions.
func keepOwner(string) {}
