package kv

import "strings"

// dnet_recovery, the repair tool of Elliptics, moves and overwrites the records by which registries
// recognize a disk. Intact disks then count as wiped. It can also overwrite a list with a part of
// that list, so fsck must run before a registry collects garbage.
const (
	afterRecovery = "if dnet_recovery has run, it may be the cause: never run it on these groups again, stop all registries, " +
		"keep all nodes running, and run 'elliptics-registry merge --gone', "
	thenRepair = "and then 'elliptics-registry fsck --repair --offline'"

	// RemedyWiped is the advice for a WipedError.
	RemedyWiped = "mount the node's disk or, if that is gone permanently, run 'elliptics-registry merge --gone'; " + afterRecovery + thenRepair
	// RemedyRecoveryTool is the advice for several groups whose disks seem wiped or replaced.
	RemedyRecoveryTool = afterRecovery + "'elliptics-registry scrub --accept-loss', " + thenRepair
)

// WipedError means that nodes of the only group have lost their records.
type WipedError struct {
	Nodes []string // their addresses
}

// Reason names the nodes, without a remedy.
func (e *WipedError) Reason() string {
	if len(e.Nodes) == 1 {
		return "node " + e.Nodes[0] + " has lost its records"
	}
	return "nodes " + strings.Join(e.Nodes, ", ") + " have lost their records"
}

func (e *WipedError) Error() string { return e.Reason() + "; " + RemedyWiped }
