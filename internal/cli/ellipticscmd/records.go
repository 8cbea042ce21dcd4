package ellipticscmd

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// pieceSize is how much of a record is transferred per request, in bytes.
const pieceSize = 4 << 20

// maxInput is the maximum number of bytes that a command reads from standard input. That input is
// buffered in memory, because its length is not known in advance.
const maxInput = 64 << 20

// RecordDocument is what "elliptics read" prints in JSON.
type RecordDocument struct {
	ID        string `json:"id"`
	Group     uint32 `json:"group"`
	Timestamp string `json:"timestamp"`
	UserFlags uint64 `json:"user_flags"`
	TotalSize uint64 `json:"total_size"`
	Data      []byte `json:"data"`
}

func (f *storeFlags) readCommand() *cobra.Command {
	var offset, size uint64
	var latest bool
	cmd := &cobra.Command{
		Use:   "read KEY",
		Short: "Print a record",
		Long: `Write a record to the standard output. It is read from the first group that has it or,
with --latest, from the group with the newest version. --json adds the timestamp and the
user flags, and encodes the data in base64.`,
		Args: cobra.ExactArgs(1),
		RunE: f.run(func(cmd *cobra.Command, _ *elliptics.Client, s *elliptics.Session, args []string) error {
			key, err := f.key(s, args[0])
			if err != nil {
				return err
			}
			read := s.Read
			if latest {
				read = s.ReadLatest
			}
			first, err := read(cmd.Context(), key, offset, part(0, size))
			if err != nil {
				return err
			}
			out := cmd.OutOrStdout()
			var whole bytes.Buffer
			if f.json {
				out = &whole
			}
			if err := copyRecord(cmd.Context(), s.WithGroups(first.Group), key, out, first, offset, size); err != nil {
				return err
			}
			if !f.json {
				return nil
			}
			return json.NewEncoder(cmd.OutOrStdout()).Encode(RecordDocument{key.String(), first.Group, formatTime(first.Timestamp), first.UserFlags, first.TotalSize, whole.Bytes()})
		}),
	}
	cmd.Flags().Uint64Var(&offset, "offset", 0, "first `byte` to read")
	cmd.Flags().Uint64Var(&size, "size", 0, "`bytes` to read (default: to the end)")
	cmd.Flags().BoolVar(&latest, "latest", false, "ask all groups, and print the newest version")
	return cmd
}

// part returns how many bytes of a record to request next. wanted is the total number of bytes to
// read, or zero for the entire record.
func part(alreadyRead, wanted uint64) uint64 {
	if wanted == 0 {
		return pieceSize
	}
	return min(pieceSize, wanted-alreadyRead)
}

// copyRecord writes a record to w in pieces of up to pieceSize bytes. The caller has already read
// the first piece, so copyRecord writes that piece, and then reads and writes the remaining ones.
func copyRecord(ctx context.Context, s *elliptics.Session, key elliptics.Key, w io.Writer, first *elliptics.Record, offset, size uint64) error {
	r, done := first, uint64(0)
	for {
		if r.Timestamp != first.Timestamp || r.TotalSize != first.TotalSize {
			return fmt.Errorf("record %s changed during the read; try again", key.Short())
		}
		if _, err := w.Write(r.Data); err != nil {
			return err
		}
		done += uint64(len(r.Data))
		got := len(r.Data)
		r.Release()
		if got == 0 || offset+done >= first.TotalSize || size > 0 && done >= size {
			return nil
		}
		var err error
		if r, err = s.Read(ctx, key, offset+done, part(done, size)); err != nil {
			return err
		}
	}
}

func (f *storeFlags) writeCommand() *cobra.Command {
	var userFlags uint64
	var appending bool
	cmd := &cobra.Command{
		Use:   "write KEY [FILE]",
		Short: "Write a record from a file or the standard input",
		Long: `Write a record to all groups, from a file of any size or from the standard input (up to 64
MiB). An existing record is replaced. A large file is written in parts; the record cannot be
read until all are written.`,
		Args: cobra.RangeArgs(1, 2),
		RunE: f.run(func(cmd *cobra.Command, _ *elliptics.Client, s *elliptics.Session, args []string) error {
			key, err := f.key(s, args[0])
			if err != nil {
				return err
			}
			src, size, err := source(cmd, args[1:])
			if err != nil {
				return err
			}
			defer src.Close()
			s = s.WithUserFlags(userFlags)
			var results []elliptics.GroupResult
			if appending {
				if size > maxInput {
					return fmt.Errorf("--append: the input has %d bytes; at most %d can be appended at once", size, maxInput)
				}
				data, rerr := io.ReadAll(io.LimitReader(src, int64(size)))
				if rerr != nil {
					return rerr
				}
				results, err = s.Append(cmd.Context(), key, data)
			} else {
				results, err = s.WriteChunked(cmd.Context(), key, src, size, pieceSize)
			}
			return errors.Join(f.results(cmd, key, results, false), err)
		}),
	}
	cmd.Flags().Uint64Var(&userFlags, "user-flags", 0, "64-bit `number` to store with the record")
	cmd.Flags().BoolVar(&appending, "append", false, "add to the end of the record")
	return cmd
}

// source opens the input of a command, which is the FILE argument or else the standard input. It
// also returns the length of the input.
func source(cmd *cobra.Command, args []string) (io.ReadCloser, uint64, error) {
	if len(args) == 0 || args[0] == "-" {
		data, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), maxInput+1))
		if err != nil {
			return nil, 0, err
		}
		if len(data) > maxInput {
			return nil, 0, fmt.Errorf("the standard input is larger than %d bytes; use a FILE", maxInput)
		}
		return io.NopCloser(bytes.NewReader(data)), uint64(len(data)), nil
	}
	file, err := os.Open(args[0])
	if err != nil {
		return nil, 0, err
	}
	info, err := file.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", args[0])
	}
	if err != nil {
		file.Close()
		return nil, 0, err
	}
	return file, uint64(info.Size()), nil
}

// ResultDocument is what "elliptics write" and "elliptics lookup" print in JSON for each group.
type ResultDocument struct {
	ID        string `json:"id"`
	Group     uint32 `json:"group"`
	Size      uint64 `json:"size"`
	Timestamp string `json:"timestamp,omitempty"`
	Server    string `json:"server,omitempty"`
	Path      string `json:"path,omitempty"`
	Checksum  string `json:"checksum,omitempty"`
	Error     string `json:"error,omitempty"`
}

// results prints a table with one row for each group, which shows the record's size, timestamp, and
// location in that group, or the group's error.
func (f *storeFlags) results(cmd *cobra.Command, key elliptics.Key, results []elliptics.GroupResult, checksum bool) error {
	if len(results) == 0 {
		return nil
	}
	header, row := "GROUP\tSIZE\tTIMESTAMP\tSERVER\tPATH", "%d\t%d\t%s\t%s\t%s"
	if checksum {
		header, row = header+"\tCHECKSUM", row+"\tsha512:%s"
	}
	t := f.table(cmd.OutOrStdout(), header)
	for _, r := range results {
		doc := ResultDocument{ID: key.String(), Group: r.Group, Size: r.Info.Size, Error: errorText(r.Err)}
		if r.Err != nil {
			if err := t.row(doc, "%d\t-\t-\t-\t%v", r.Group, r.Err); err != nil {
				return err
			}
			continue
		}
		doc.Timestamp = formatTime(r.Info.Timestamp)
		doc.Server = r.Info.Addr.String()
		doc.Path = r.Info.Path
		cells := []any{r.Group, doc.Size, doc.Timestamp, doc.Server, doc.Path}
		if checksum {
			doc.Checksum = hex.EncodeToString(r.Info.Checksum[:])
			cells = append(cells, doc.Checksum)
		}
		if err := t.row(doc, row, cells...); err != nil {
			return err
		}
	}
	return t.end()
}

func (f *storeFlags) lookupCommand() *cobra.Command {
	var checksum bool
	cmd := &cobra.Command{
		Use:   "lookup KEY",
		Short: "Show the location, size, and timestamp of a record in each group",
		Long: `Show the location, size, and timestamp of a record in each group. This fails if no group has
the record. An empty record counts as missing, although it can be read.`,
		Args: cobra.ExactArgs(1),
		RunE: f.run(func(cmd *cobra.Command, _ *elliptics.Client, s *elliptics.Session, args []string) error {
			key, err := f.key(s, args[0])
			if err != nil {
				return err
			}
			s = s.WithChecker(elliptics.One)
			lookup := s.LookupAll
			if checksum {
				lookup = s.LookupChecksum
			}
			results, err := lookup(cmd.Context(), key)
			if !f.json && len(results) > 0 {
				fmt.Fprintf(cmd.OutOrStdout(), "id %s\n", key)
			}
			return errors.Join(f.results(cmd, key, results, checksum), err)
		}),
	}
	cmd.Flags().BoolVar(&checksum, "checksum", false, "also print the SHA-512 that each node computes of its copy")
	return cmd
}

// RemovedDocument is what "elliptics remove" prints in JSON for each record.
type RemovedDocument struct {
	Removed string `json:"removed"`
}

func (f *storeFlags) removeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "remove KEY...",
		Short: "Remove records from all groups",
		Long: `Remove records from all groups. This cannot be undone. A group that is down keeps its copy,
because Elliptics has no tombstones. The command fails if a record exists in no group.`,
		Args: cobra.MinimumNArgs(1),
		RunE: f.run(func(cmd *cobra.Command, _ *elliptics.Client, s *elliptics.Session, args []string) error {
			var errs []error
			for _, arg := range args {
				key, err := f.key(s, arg)
				if err != nil {
					return err
				}
				results, err := s.WithChecker(elliptics.All).Remove(cmd.Context(), key)
				if err != nil && !elliptics.Missing(err) {
					err = removalErrors(key, results)
				}
				if err != nil {
					errs = append(errs, err)
				} else if f.json {
					errs = append(errs, json.NewEncoder(cmd.OutOrStdout()).Encode(RemovedDocument{key.String()}))
				}
			}
			return errors.Join(errs...)
		}),
	}
}

// removalErrors returns an error for each group in which the record could not be removed, joined
// into one. A group that did not have the record does not count as a failure.
func removalErrors(key elliptics.Key, results []elliptics.GroupResult) error {
	var errs []error
	for _, r := range results {
		if r.Err != nil && !errors.Is(r.Err, wire.ErrNotFound) {
			errs = append(errs, fmt.Errorf("%s may still be in group %d: %w", key.Short(), r.Group, r.Err))
		}
	}
	return errors.Join(errs...)
}
