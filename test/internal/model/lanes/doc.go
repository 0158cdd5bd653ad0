// Package lanes is a model of batches (R31). A client sends two batches in one lane. Each has an acquire in one
// namespace and a release in another. Two groups own the namespaces, and any two moves can happen, also there and back.
//
// While a copy of a batch is in flight, each of its operations can reach either group any number of times, with or
// without a node's refusal, and whether or not the table of records is full. Every response can be lost. Time passes in
// minutes: a send is in flight until the end of the next minute.
//
// The model checks what the user is promised: an operation takes effect at most once, and a final result is true.
//
// Body hashes, lease ids, cancelled moves and changes of leader are not modelled: the simulator has them.
package lanes
