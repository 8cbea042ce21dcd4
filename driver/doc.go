// Package driver provides the storage driver "elliptics" for CNCF Distribution v3.
//
// Importing the package registers the driver with Distribution's factory, which creates a driver
// and its client from the section storage.elliptics of a configuration:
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
// The Python driver's names, such as elliptics_nodes, also work. The manual's page "Distribution on
// Elliptics" has a complete program, and explains how to operate it.
//
// # Modes
//
// The factory selects the [Mode] by its context. Distribution's registry passes an http.Handler,
// and gets [Serve]. Any other caller, such as Distribution's garbage-collect, gets [Collect] and no
// background work. A collection therefore deletes only garbage, or fails: it needs every group, and
// stops at a damaged file or listing with an error that names the remedy.
//
// A program that needs another mode, or already has a client, calls [New]. It can pass that driver
// to Distribution with [Driver.AsParameters], and must then choose Collect for a collection itself.
//
// # Collection beside pushes
//
// Distribution's collection must not run while a registry accepts writes, but
// "elliptics-registry garbage-collect" can. It marks unused files, and a later run deletes them.
// In every mode, the driver takes the marks off an image before and after it writes a link to it,
// and fails the write if a part of the image is gone.
//
// # Uploads
//
// The driver stores an upload in progress as one record instead of a directory of small files, so
// that directory accepts only the names that Distribution uses. The driver keeps no state between
// requests, so any registry on the same groups can continue an upload.
package driver
