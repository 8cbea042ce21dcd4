// Package kvtest has Stores for tests of what is kept in groups: Mem,
// groups in memory that can be down, slow, damaged or forgetful, and Sim, a
// cluster in which a seed decides when each request is executed, lost, delayed
// or repeated, and which registry dies. History judges the answers that the
// users of a Sim got.
//
// A bug is planted by a Store around a Client that twists requests, so that the
// code under test behaves as if it had that bug, without a line for it. Only
// tests import this package.
package kvtest
