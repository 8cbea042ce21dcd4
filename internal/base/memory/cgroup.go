package memory

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// readLimit returns the current memory limit of the process's cgroup in bytes, or unlimited. It
// returns false if the hard limit cannot be read. Tests replace it.
var readLimit = func() (limit int64, ok bool) {
	high := highLimit(os.DirFS("/"))
	hard, err := memlimit.FromCgroup()
	if err != nil {
		return high, errors.Is(err, memlimit.ErrNoLimit)
	}
	return min(high, int64(min(hard, unlimited))), true
}

// highLimit returns the lowest memory.high of the process's cgroup (v2) and of its ancestors, or
// unlimited. The kernel throttles a process above that limit, which systemd calls MemoryHigh.
func highLimit(root fs.FS) int64 {
	limit := int64(unlimited)
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // Other systems have no cgroups.
	for line := range strings.Lines(string(groups)) {
		group, isV2 := strings.CutPrefix(strings.TrimSpace(line), "0::")
		if !isV2 {
			continue
		}
		const mount = "sys/fs/cgroup"
		for dir := path.Join(mount, group); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			text, _ := fs.ReadFile(root, path.Join(dir, "memory.high")) // missing or "max": no limit
			if high, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
				limit = min(limit, high)
			}
		}
	}
	return limit
}
