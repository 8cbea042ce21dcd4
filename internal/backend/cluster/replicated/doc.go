// Package replicated keeps images the same on all machines of a cluster. Its Store is one group,
// so to package images a cluster looks like one machine.
//
// Records go through the log of package consensus, and so do removals. Content does not: a chunk is
// written on a majority of the machines before Write returns, and only then does anybody write the
// records that name it. A machine fetches missing chunks from the others in the background (Fill), or
// immediately if a client needs one. It repairs damage on its own disk in the same way, and checks all
// its data once in 30 days.
//
// Changes of tools that connect to the node of this machine take the same way.
package replicated
