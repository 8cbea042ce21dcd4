// Package check looks at every record of a store, in all groups: it finds what
// crashes, lost disks, and wrong clocks have left, compares the copies, and repairs
// what can be repaired without losing anything. It decides about one record at a
// time; package fsck goes through all of them.
package check
