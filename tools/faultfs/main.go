// Command faultfs is a FUSE file system that injects disk faults for tests. It keeps its files in a
// directory.
//
//	faultfs DIRECTORY MOUNTPOINT
//
// It reads one command per line, and answers each with a line:
//
//	fault JSON   activate a fault
//	heal         deactivate the fault
//	unmount      exit, keeping all data except what a failed sync did not write
//	power SEED   exit as in a power loss: any unsynced data may be lost or torn
//
// All processes that use the file system must have exited before the command unmount or power.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

func main() {
	flag.Parse()
	if flag.NArg() != 2 {
		fmt.Fprintln(os.Stderr, "usage: faultfs DIRECTORY MOUNTPOINT")
		os.Exit(2)
	}
	if err := run(flag.Arg(0), flag.Arg(1), os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "faultfs:", err)
		os.Exit(1)
	}
}

func run(dir, mountpoint string, in io.Reader, out io.Writer) error {
	d := newDisk(filepath.Join(dir, "files"), filepath.Join(dir, "lost"))
	if err := d.begin(); err != nil {
		return err
	}
	server, err := fs.Mount(mountpoint, &node{LoopbackNode: &fs.LoopbackNode{RootData: &fs.LoopbackRoot{Path: d.files}}, disk: d}, &fs.Options{
		MountOptions: fuse.MountOptions{DirectMount: true, AllowOther: true, FsName: "faultfs", Name: "faultfs", MaxWrite: 1 << 20},
		EntryTimeout: new(time.Duration), // The kernel caches no names or attributes.
		AttrTimeout:  new(time.Duration),
	})
	if err != nil {
		return err
	}
	fmt.Fprintln(out, "mounted")
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		command, rest, _ := strings.Cut(lines.Text(), " ")
		switch command {
		case "fault":
			var f fault
			if err := json.Unmarshal([]byte(rest), &f); err != nil {
				return errors.Join(err, unmount(server))
			}
			d.set(f)
		case "heal":
			d.set(fault{})
		case "unmount", "power":
			if err := unmount(server); err != nil {
				return err
			}
			if command == "power" {
				seed, err := strconv.ParseUint(rest, 10, 64)
				if err != nil {
					return err
				}
				if err := d.losePower(rand.New(rand.NewPCG(seed, 1))); err != nil {
					return err
				}
			}
			if err := d.evict(); err != nil {
				return err
			}
			fmt.Fprintln(out, "ok")
			return nil
		default:
			return errors.Join(fmt.Errorf("unknown command %q", command), unmount(server))
		}
		fmt.Fprintln(out, "ok")
	}
	return errors.Join(lines.Err(), unmount(server))
}

// unmount unmounts the file system. It retries for up to five seconds, because the kernel closes
// the files of a killed process only shortly after the process has exited.
func unmount(server *fuse.Server) (err error) {
	for range 100 {
		if err = server.Unmount(); err == nil {
			server.Wait()
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	return err
}
