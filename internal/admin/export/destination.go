package export

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// destination is a directory that holds either one export or a series of dated exports:
//
//	2026-12-20T03-00-00.000Z/  a dated export, with its OCI layouts and its state file
//	.unfinished/               the running export, and the remains of interrupted ones
//
// An export becomes visible only when it is complete. It reuses the blobs that interrupted exports
// have copied.
type destination struct {
	dir         string
	snapshots   bool
	lock        *os.File
	base        string   // path of the newest dated export, or ""
	interrupted []string // directories that interrupted exports left behind
	noSync      bool
	removeAll   func(string) error // os.RemoveAll, unless a test replaces it
}

const (
	unfinishedDir = ".unfinished"
	currentDir    = "current" // the running export, in unfinishedDir
	leftPrefix    = "left-"
	lockName      = "lock"

	// snapshotName is the time format for the directory names of dated exports. It has no colons,
	// because some file systems forbid them.
	snapshotName = "2006-01-02T15-04-05.000Z"
)

// ErrDestination means that a destination cannot be used.
var ErrDestination = errors.New("cannot export there")

// isTar reports whether the destination of an export is a tar archive rather than a directory.
func isTar(name string, snapshots bool) bool {
	ext := filepath.Ext(name)
	return ext == ".tar" || strings.EqualFold(ext, ".tar") && !snapshots && !isDirectory(name)
}

// compressedSuffixes are the file name extensions of compressed archives. An export cannot write
// such archives, so CheckDestination rejects these names.
var compressedSuffixes = []string{".gz", ".tgz", ".bz2", ".xz", ".txz", ".zst", ".tzst", ".zip"}

// foreignNotation matches destinations that other tools would not treat as a local path: a URL,
// HOST:/PATH, a name with a restic or skopeo prefix such as s3: or oci:, and "-" for standard
// output.
var foreignNotation = regexp.MustCompile(`(?i)^(?:[^/]{2,}:/|(?:s3|gs|b2|azure|sftp|rclone|oci|oci-archive|docker-archive|docker-daemon):|-$)`)

// CheckDestination rejects a destination that looks like a URL, a stream, or a compressed archive.
// An export supports none of these, and would otherwise create a local directory with that name.
// The error wraps ErrDestination.
func CheckDestination(name string, snapshots bool) error {
	if foreignNotation.MatchString(name) {
		return fmt.Errorf("%w: the destination must be a local directory or a .tar file, not a URL or a stream; "+
			"to back up to S3, set bucket.url; to use this name for a local path, put ./ before it", ErrDestination)
	}
	if snapshots || isDirectory(name) || !slices.Contains(compressedSuffixes, strings.ToLower(filepath.Ext(name))) {
		return nil
	}
	return fmt.Errorf("%w: %s names a compressed archive; give a name that ends with .tar, since layers are already compressed", ErrDestination, name)
}

func isDirectory(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

func openDestination(dir string, snapshots bool) (_ *destination, err error) {
	d := &destination{dir: dir, snapshots: snapshots, removeAll: os.RemoveAll}
	unfinished := filepath.Join(dir, unfinishedDir)
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%w: %s is not a directory; name a new one", ErrDestination, dir)
	}
	if !snapshots {
		files, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if slices.ContainsFunc(files, func(f fs.DirEntry) bool { return f.Name() != unfinishedDir && f.Name() != "lost+found" }) {
			return nil, fmt.Errorf("%w: %s is not empty; name a new directory, or create a dated export in this one with --snapshot", ErrDestination, dir)
		}
	}
	// A new destination is private, like the registry's images.
	if err := os.MkdirAll(unfinished, 0o700); err != nil {
		return nil, err
	}
	if d.lock, err = os.Create(filepath.Join(unfinished, lockName)); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.lock.Close())
		}
	}()
	free, err := lock(d.lock)
	if err != nil {
		return nil, err
	}
	if !free {
		return nil, fmt.Errorf("%w: another export is writing to %s", ErrDestination, dir)
	}
	if snapshots {
		all, err := d.list()
		if err != nil {
			return nil, err
		}
		if len(all) > 0 {
			d.base = filepath.Join(dir, all[len(all)-1])
		}
	}
	return d, d.findInterrupted()
}

// findInterrupted collects the directories of interrupted exports. The most recent one may still
// have the name currentDir, which the new export needs, so findInterrupted renames it.
func (d *destination) findInterrupted() error {
	unfinished := filepath.Join(d.dir, unfinishedDir)
	files, err := os.ReadDir(unfinished)
	if err != nil {
		return err
	}
	for _, f := range files {
		name := filepath.Join(unfinished, f.Name())
		if f.Name() == currentDir {
			left := filepath.Join(unfinished, leftPrefix+time.Now().UTC().Format(snapshotName))
			if err := os.Rename(name, left); err != nil {
				return err
			}
			name = left
		}
		if name != d.lock.Name() {
			d.interrupted = append(d.interrupted, name)
		}
	}
	return nil
}

// work returns the directory that the running export writes to.
func (d *destination) work() string { return filepath.Join(d.dir, unfinishedDir, currentDir) }

// earlier lists the directories of earlier exports, whose blobs can be hard-linked instead of
// copied.
func (d *destination) earlier() []string {
	if d.base == "" {
		return d.interrupted
	}
	return append([]string{d.base}, d.interrupted...)
}

// list returns the directory names of the dated exports in the destination, from oldest to newest.
func (d *destination) list() (names []string, err error) {
	files, err := os.ReadDir(d.dir)
	for _, f := range files {
		_, terr := time.Parse(snapshotName, f.Name())
		if _, err := os.Stat(filepath.Join(d.dir, f.Name(), statefile.Name)); terr == nil && err == nil {
			names = append(names, f.Name())
		}
	}
	return names, err // ReadDir has already sorted the names
}

// finish syncs the export to disk, moves it to its final place, and prunes the dated exports. It
// sets the fields Path, Removed, and Kept of the report.
func (d *destination) finish(ctx context.Context, report *ExportReport, moment time.Time, maxSnapshots int) error {
	if err := d.sync(syncTree, d.work()); err != nil {
		return err
	}
	at := d.dir
	if d.snapshots {
		at = filepath.Join(d.dir, moment.UTC().Format(snapshotName))
		if err := os.Rename(d.work(), at); err != nil {
			return err
		}
	} else {
		files, err := os.ReadDir(d.work())
		if err != nil {
			return err
		}
		for _, f := range files {
			if err := os.Rename(filepath.Join(d.work(), f.Name()), filepath.Join(at, f.Name())); err != nil {
				return err
			}
		}
	}
	report.Path = at
	if err := d.prune(ctx, report, maxSnapshots); err != nil {
		return err
	}
	// Sync again, because the new export must be durable under its final name before d.clear
	// deletes the old exports.
	if err := d.sync(syncEntries, d.dir); err != nil {
		return err
	}
	return errors.Join(d.clear(), d.close())
}

// clear deletes the contents of unfinishedDir. It removes the lock file last, because another
// export can start as soon as the lock file is removed.
func (d *destination) clear() error {
	unfinished := filepath.Join(d.dir, unfinishedDir)
	files, err := os.ReadDir(unfinished)
	for _, f := range files {
		if f.Name() != lockName {
			err = errors.Join(err, d.removeAll(filepath.Join(unfinished, f.Name())))
		}
	}
	if err == nil {
		_ = os.Remove(d.lock.Name())
		_ = os.Remove(unfinished) // This fails harmlessly if another export has just begun.
	}
	return err
}

// sync calls syncTree or syncEntries, unless syncs are turned off.
func (d *destination) sync(syncDir func(string) error, dir string) error {
	if d.noSync {
		return nil
	}
	return syncDir(dir)
}

// close releases the lock on the destination. It leaves an unfinished export on the disk, so that
// the next export can reuse its blobs.
func (d *destination) close() error { return d.lock.Close() }

// prune keeps the predecessors and the given number of the newest dated exports, or all if keep is
// 0. It moves the others into unfinishedDir, and the caller deletes them by calling clear. If the
// process is killed before that, a later export deletes them.
func (d *destination) prune(ctx context.Context, report *ExportReport, keep int) error {
	all, err := d.list()
	if err != nil {
		return err
	}
	for _, p := range d.predecessors(ctx, all) {
		report.Kept = append(report.Kept, p.name)
	}
	if keep == 0 {
		return nil
	}
	for _, name := range all[:max(0, len(all)-keep)] {
		if slices.Contains(report.Kept, name) {
			continue
		}
		if err := os.Rename(filepath.Join(d.dir, name), filepath.Join(d.dir, unfinishedDir, leftPrefix+name)); err != nil {
			return err
		}
		report.Removed = append(report.Removed, name)
	}
	return nil
}
