// Package replicated keeps images the same on all machines of a cluster. Its Store is one group,
// so to package images a cluster looks like one machine.
//
// Records go through the log of package consensus, and so do removals. Content does not: a chunk is
// written on a majority of the machines before Write returns, and only then does anybody write the
// records that name it. A machine fetches what it has missed from the others (Fill), and what a
// client asks for before that at once. It repairs damage on its own disk in the same way, and
// reads everything once a month to find it.
//
// Changes of tools that connect to the node of this machine take the same way.
package replicated
