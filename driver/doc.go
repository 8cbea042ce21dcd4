// Package driver provides the storage driver "elliptics" for CNCF Distribution v3. It is based on
// package driverfs.
//
// Importing the package registers the driver with Distribution's factory, which creates a driver
// and its client from section storage.elliptics of a configuration:
//
//	version: 0.1
//	http:
//	  addr: 127.0.0.1:5000
//	storage:
//	  elliptics:
//	    nodes: [db1:1025:2, db2:1025:2, db3:1025:2] # host:port:family
//	    groups: [1, 2, 3]                           # each group stores one replica
//	    namespace: DISTRIBUTION
//
// The Python driver's names, such as elliptics_nodes, also work. docs/elliptics/driver.md lists all
// options, and examples/distribution is a complete program.
//
// A program that already has a client calls New, and passes the driver to Distribution with
// AsParameters.
//
// Registries use mode Serve. Garbage collection, such as Distribution's mark and sweep, uses
// Collect, and tools that read all files use Inspect; see Mode.
//
// The driver adds the parts that are specific to a registry: it stores an upload in progress as one
// record instead of a directory of small files (uploads.go), walks directories without a request
// per entry (walk.go), limits concurrent operations (limiter.go), and maps errors to the types that
// Distribution expects (errors.go). Lower packages handle connections, groups and replicas. The
// driver keeps no state between requests.
package driver
