package web

import (
	"context"
	"fmt"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

// DiskUsage describes the parts of this machine's disk in bytes, which add up to size. On Elliptics
// groups, other, free, and size are 0. Only administrators get it.
//
// All fields are bytes. On Elliptics groups, which have many disks, Other, Free, and Size are zero.
type DiskUsage struct {
	Images  int64 `json:"images"`  // excludes evicted layers
	Deleted int64 `json:"deleted"` // the deleted images and unfinished pushes
	Trash   int64 `json:"trash"`   // removed layers and duplicate uploads
	Other   int64 `json:"other"`   // metadata, space that awaits compaction, and the files of other programs
	Free    int64 `json:"free"`
	Size    int64 `json:"size"`
}

// ownDisk returns the disk on which this machine keeps a whole replica, or else the zero Disk.
func (h *Handler) ownDisk(ctx context.Context) Disk {
	if h.opt.Cluster == nil {
		return Disk{}
	}
	c := h.opt.Cluster(ctx)
	isMember := len(c.Machines) > 0 && len(c.Disks) == 1
	if isMember || c.IsSingleServer() {
		return c.Disks[0]
	}
	return Disk{}
}

// noteFullDisks repeats what the status says about full disks. The figures alone do not show it,
// because pushes are refused while some space is still free.
func (h *Handler) noteFullDisks(ctx context.Context, notices *display.Notices) {
	if h.opt.RecentStatus == nil {
		return
	}
	for _, p := range h.opt.RecentStatus(ctx).Problems {
		if p.Code != "storage-full" && p.Code != "storage-nearly-full" {
			continue
		}
		if len(p.Machines) > 0 {
			p.Cause = "On " + strings.Join(p.Machines, ", ") + ": " + p.Cause
		}
		notices.Add("%s %s", p.Cause, p.Remedy)
	}
}

func divideDisk(total *SpaceTotal, trash int64, disk Disk) *DiskUsage {
	u := &DiskUsage{Deleted: min(total.Unused, total.OnDisk()), Trash: trash}
	u.Images = total.OnDisk() - u.Deleted
	if disk.Size == 0 {
		return u
	}
	u.Size = disk.Size
	u.Free = min(disk.Free, disk.Size)
	// The parts can exceed the data files, because they were measured earlier, and because a cache
	// or a new member lacks some layers.
	left := min(disk.Used, u.Size-u.Free)
	for _, part := range []*int64{&u.Images, &u.Deleted, &u.Trash} {
		*part = min(*part, left)
		left -= *part
	}
	u.Other = u.Size - u.Free - u.Images - u.Deleted - u.Trash
	return u
}

// diskPart is a segment of the bar that shows a DiskUsage.
type diskPart struct {
	Class, Title, Description string
	Bytes                     int64
	Start, Width              string // percentages of the bar
}

// Parts returns the segments of the bar, from left to right.
func (u *DiskUsage) Parts() []diskPart {
	parts := []diskPart{
		{Class: "live", Title: "Images", Description: "Shared layers count once", Bytes: u.Images},
		{Class: "deleted", Title: "Deleted images", Description: "Includes unfinished pushes", Bytes: u.Deleted},
		{Class: "trash", Title: "Trash", Description: "Removed layers and duplicate uploads", Bytes: u.Trash},
	}
	if u.Size > 0 {
		parts = append(parts,
			diskPart{Class: "other", Title: "Other data", Description: "Metadata, uncompacted space, and other files", Bytes: u.Other},
			diskPart{Class: "free", Title: "Free", Bytes: u.Free},
		)
	}
	whole := max(u.Size, u.Images+u.Deleted+u.Trash, 1)
	percent := func(bytes int64) string { return fmt.Sprintf("%.2f%%", 100*float64(bytes)/float64(whole)) }
	var start int64
	for i := range parts {
		parts[i].Start = percent(start)
		parts[i].Width = percent(parts[i].Bytes)
		start += parts[i].Bytes
	}
	return parts
}
