package node

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// groupsFile lists the groups of a data directory, one per line, so that the loss of a group's
// directory is noticed.
const groupsFile = "groups"

// groupList holds the groups that have a directory now, and the groups that had a directory when a
// node last ran here.
type groupList struct {
	existing []uint32
	listed   []uint32
}

func readGroups(dir string) (h groupList, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return h, fmt.Errorf("node: data directory: %w", err)
	}
	for _, e := range entries {
		if number, ok := strings.CutPrefix(e.Name(), groupDir); ok && isDir(filepath.Join(dir, e.Name())) {
			if group, err := strconv.ParseUint(number, 10, 32); err == nil && group > 0 {
				h.existing = append(h.existing, uint32(group))
			}
		}
	}
	b, err := readFile(filepath.Join(dir, groupsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return h, fmt.Errorf("node: data directory: %w", err)
	}
	for line := range strings.Lines(string(b)) {
		if group, err := strconv.ParseUint(strings.TrimSpace(line), 10, 32); err == nil && group > 0 {
			h.listed = append(h.listed, uint32(group))
		}
	}
	slices.Sort(h.existing)
	return h, nil
}

// MissingGroupError is the error of OpenDir for a group whose directory existed before and is
// missing now.
type MissingGroupError struct {
	Dir   string // the data directory
	Group uint32
}

func (e *MissingGroupError) Error() string {
	return fmt.Sprintf("node: data directory %s: group %d is missing: its directory %s%d existed before. Restore it, or start once with --accept-loss", e.Dir, e.Group, groupDir, e.Group)
}

// check returns an error if a requested group would start empty by mistake. It detects two cases:
//
//   - The group existed before, but its directory is missing.
//   - The data directory holds only groups that were not requested.
//
// If acceptLoss is set, check logs a warning instead, and lets the group start empty.
func (h groupList) check(dir string, asked []uint32, acceptLoss bool, log *slog.Logger) error {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	isHere := func(group uint32) bool { return slices.Contains(h.existing, group) }
	var others []uint32
	for _, group := range h.existing {
		if !slices.Contains(asked, group) {
			others = append(others, group)
		}
	}
	for _, group := range asked {
		if isHere(group) {
			continue
		}
		var err error
		switch {
		case slices.Contains(h.listed, group):
			err = &MissingGroupError{Dir: dir, Group: group}
		case len(others) > 0 && !slices.ContainsFunc(asked, isHere):
			err = fmt.Errorf("node: data directory %s: it has group %s, not group %d, which would start empty. Use an existing group, or start once with --accept-loss", dir, numbers(others), group)
		default:
			continue
		}
		if !acceptLoss {
			return err
		}
		log.Warn("a group starts empty, as accepted with --accept-loss", "directory", dir, "group", group, "existing", numbers(h.existing))
		if err := moveAside(filepath.Join(dir, groupDir+strconv.FormatUint(uint64(group), 10)), log); err != nil {
			return fmt.Errorf("node: data directory: %w", err)
		}
	}
	if len(others) > 0 {
		log.Warn("the data directory has other groups, which are not used", "directory", dir, "groups", numbers(others), "requested", numbers(asked))
	}
	return nil
}

// isDir reports whether path is a directory. It follows symbolic links, because a group's directory
// may be a link to another disk.
func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// moveAside makes path available for a new group directory. If something else exists at path, such
// as a file or a dangling link, moveAside renames that entry.
func moveAside(path string, log *slog.Logger) error {
	if _, err := os.Lstat(path); err != nil {
		return nil
	}
	kept := fmt.Sprintf("%s.%s", path, time.Now().UTC().Format("20060102T150405.000"))
	log.Warn("renamed a file that had the name of a group's directory", "was", path, "is", kept)
	return os.Rename(path, kept)
}

// write saves the list of groups. It is called after the node has opened all requested groups.
func (h groupList) write(dir string, asked []uint32) error {
	all := slices.Concat(h.existing, asked)
	slices.Sort(all)
	all = slices.Compact(all)
	if slices.Equal(all, h.listed) {
		return nil
	}
	var text strings.Builder
	for _, group := range all {
		fmt.Fprintln(&text, group)
	}
	return writeFile(filepath.Join(dir, groupsFile), []byte(text.String()))
}

func numbers(groups []uint32) string {
	return strings.Trim(strings.Join(strings.Fields(fmt.Sprint(groups)), ", "), "[]")
}
