package engine

// DiskUsage returns the free space and the size of the file system that holds a directory, in
// bytes. Unlike DB.Stats, it also works while another process has opened the store.
func DiskUsage(dir string) (free, size int64, err error) {
	usage, err := systemFS().GetDiskUsage(dir)
	return int64(usage.AvailBytes), int64(usage.TotalBytes), err
}
