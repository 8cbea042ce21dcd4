// Package bulk runs bulk work at a lower priority than all other goroutines of the process.
//
// Go's scheduler has no priorities. If thousands of goroutines encrypt layers, a small request
// waits for all of them at each of its steps. The runtime also polls the network only when a
// processor has nothing else to run, or every 10 ms.
//
// Bulk work is therefore scheduled cooperatively. After running for one quantum, called a turn, a
// transfer parks in the queue of its lane. A dispatcher starts the next turn when the runtime polls
// the network, which means that a processor is idle and that earlier messages have been noticed.
// The lanes are served by weighted round-robin, and each lane is normally first in, first out.
//
// In a storm, when many downloads wait, equal turns would make all clients finish last. The
// downloads of senior clients, which have begun earlier, then go first. A fixed share of the turns
// goes to the client with the least attained service, so that a busy senior client cannot hold up a
// small pull, however many connections it has.
//
// A turn is not a lock or a slot. A transfer that blocks on its client, on the disk, or on another
// server leaves its processor idle, and that starts the next turn. The same mechanism accounts for
// work that a transfer hands to other goroutines, such as hashing or writing HTTP/2 frames.
package bulk
