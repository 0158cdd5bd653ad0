package lease

import (
	"iter"
	"slices"

	"github.com/tidwall/btree"
)

// keyTable stores the keyRecords of a group, in order of home and hash, so that the keys of a hash range are adjacent.
//
// Each lock cycle leaves two records for KeyRetention, and hardly any is read again. The table therefore packs a record
// into one string, which needs a third of the memory and has no pointers for the garbage collector to follow. Every
// record that the table returns is a new copy. The packing never leaves the process, and is not part of a format.
type keyTable struct {
	tree *btree.BTreeG[packedKey]
	keySizes
	// Each record is in one of these indexes.
	pending    *btree.BTreeG[keyRef]
	retentions retentionIndex
	// codec lends its buffer to Get and Set. Scans have their own, because several goroutines may scan a frozen range.
	codec snapshotCodec
	// hint is where the last search has ended. A record is usually stored right after a search for it.
	hint btree.PathHint
}

// packedKey is a keyRecord in a keyTable.
type packedKey struct {
	keyRef
	// fields are the keySizes of the record, its own fields, and then its lock entries.
	fields string
}

func newKeyTable() *keyTable {
	return &keyTable{
		tree:    newOrderedTree(func(a, b packedKey) bool { return lessKeyRef(a.keyRef, b.keyRef) }),
		pending: newOrderedTree(lessKeyRef), retentions: newRetentionIndex(),
	}
}

// Len returns the number of records.
func (t *keyTable) Len() int { return t.tree.Len() }

// Copy returns an independent table, in O(1).
func (t *keyTable) Copy() *keyTable {
	return &keyTable{
		tree: t.tree.Copy(), keySizes: t.keySizes, pending: t.pending.Copy(), retentions: t.retentions.clone(),
	}
}

// Get returns a record, or nil.
func (t *keyTable) Get(ref keyRef) *keyRecord {
	p, found := t.tree.GetHint(packedKey{keyRef: ref}, &t.hint)
	if !found {
		return nil
	}
	return p.unpack(&t.codec)
}

// Summary returns the summary of a record, at a cost that does not depend on its locks.
func (t *keyTable) Summary(ref keyRef) (summary keySummary, found bool) {
	p, found := t.tree.Get(packedKey{keyRef: ref})
	if !found {
		return keySummary{}, false
	}
	return p.summary(&t.codec), true
}

// Set stores a record, and reports whether it has replaced another.
func (t *keyTable) Set(k *keyRecord) (replaced bool) {
	return t.store(t.setAtHint, packKey(k, &t.codec))
}

func (t *keyTable) setAtHint(p packedKey) (old packedKey, replaced bool) {
	return t.tree.SetHint(p, &t.hint)
}

// Load is Set, but faster for records that come in order.
func (t *keyTable) Load(k *keyRecord) (replaced bool) {
	return t.store(t.tree.Load, packKey(k, &t.codec))
}

func (t *keyTable) store(insert func(packedKey) (packedKey, bool), p packedKey) bool {
	old, replaced := insert(p)
	if replaced {
		t.index(old, unindexed)
	}
	t.index(p, indexed)
	return replaced
}

func (t *keyTable) index(p packedKey, change int64) {
	t.add(p.beginReading(&t.codec, maxPackedSummary), change)
	var k keySummary
	switch k.code(&t.codec); {
	case !k.state.isPending():
		t.retentions.update(p.keyRef, k.retention, change)
	case change == indexed:
		t.pending.Set(p.keyRef)
	default:
		t.pending.Delete(p.keyRef)
	}
}

// changeSummary changes a record, if it exists, without unpacking its locks.
func (t *keyTable) changeSummary(ref keyRef, change func(*keySummary)) {
	if p, found := t.tree.GetHint(packedKey{keyRef: ref}, &t.hint); found {
		k := p.summary(&t.codec)
		change(&k)
		t.store(t.setAtHint, p.withSummary(k, &t.codec))
	}
}

// Delete removes a record if it exists.
func (t *keyTable) Delete(ref keyRef) {
	if old, found := t.tree.Delete(packedKey{keyRef: ref}); found {
		t.index(old, unindexed)
	}
}

// Scan yields all records.
func (t *keyTable) Scan(yield func(*keyRecord) bool) {
	var c snapshotCodec
	t.tree.Scan(func(p packedKey) bool { return yield(p.unpack(&c)) })
}

// Summaries yields the summaries of all records.
func (t *keyTable) Summaries(yield func(keySummary) bool) {
	var c snapshotCodec
	t.tree.Scan(func(p packedKey) bool { return yield(p.summary(&c)) })
}

// isHomeBelow reports whether the keys of a namespace have fewer bytes than limit. It reads only that many.
func (t *keyTable) isHomeBelow(homeHash uint64, limit int64) bool {
	var size int64
	for p := range t.packedIn(hashRanges{{First: homeHash, Last: homeHash}}) {
		sizes := p.beginReading(&t.codec, maxPackedSummary)
		if size += sizes.bytes + sizes.spareBytes; size >= limit {
			break
		}
	}
	return size < limit
}

// packedIn yields the records that have their home in the ranges.
func (t *keyTable) packedIn(in hashRanges) iter.Seq[packedKey] {
	firstAt := func(hash uint64) packedKey { return packedKey{homeHash: hash} }
	return itemsIn(t.tree, in, firstAt, func(p packedKey) uint64 { return p.homeHash })
}

// moveTo moves the records that have their home in the ranges to another table.
func (t *keyTable) moveTo(to *keyTable, in hashRanges) {
	for _, p := range slices.Collect(t.packedIn(in)) {
		t.Delete(p.keyRef)
		to.store(to.tree.Load, p)
	}
}

// movePendingTo is moveTo for the pending records.
func (t *keyTable) movePendingTo(to *keyTable, in hashRanges) {
	firstAt := func(hash uint64) keyRef { return keyRef{homeHash: hash} }
	for _, ref := range slices.Collect(itemsIn(t.pending, in, firstAt, func(r keyRef) uint64 { return r.homeHash })) {
		to.Load(t.Get(ref))
		t.Delete(ref)
	}
}

// keySummary is what timers and their entries need to know of a record.
type keySummary struct {
	keyRef
	state keyState
	index uint64
	// extraMillis is how much longer than KeyRetention the record is kept.
	extraMillis, remainingMillis int64
	retention                    retention
}

// maxPackedSummary bounds the bytes of the sizes and the summary at the start of a packedKey.
const maxPackedSummary = 96

func (k *keySummary) code(c *snapshotCodec) {
	c.codeNumber(&k.state)
	c.codeNumber(&k.index)
	c.codeNumber(&k.extraMillis)
	c.codeNumber(&k.remainingMillis)
	k.retention.code(c)
}

func (sizes *keySizes) code(c *snapshotCodec) {
	c.codeNumber(&sizes.bytes)
	c.codeNumber(&sizes.spareBytes)
	c.codeNumber(&sizes.oldBytes)
}

func packKey(k *keyRecord, c *snapshotCodec) packedKey {
	c.isReading, c.format, c.fields = false, Format, c.readBuffer[:0]
	sizes, summary := k.sizes(), k.summary()
	sizes.code(c)
	summary.code(c)
	k.codePacked(c)
	c.readBuffer = c.fields
	return packedKey{keyRef: summary.keyRef, fields: string(c.fields)}
}

// beginReading makes the codec read up to length bytes of the record.
func (p packedKey) beginReading(c *snapshotCodec, length int) (sizes keySizes) {
	c.readBuffer = append(c.readBuffer[:0], p.fields[:min(length, len(p.fields))]...)
	c.isReading, c.format, c.fields = true, Format, c.readBuffer
	sizes.code(c)
	return sizes
}

func (p packedKey) withSummary(k keySummary, c *snapshotCodec) packedKey {
	sizes := p.beginReading(c, maxPackedSummary)
	new(keySummary).code(c)
	rest := p.fields[len(c.readBuffer)-len(c.fields):]
	c.isReading, c.fields = false, c.readBuffer[:0]
	sizes.code(c)
	k.code(c)
	return packedKey{keyRef: p.keyRef, fields: string(c.fields) + rest}
}

func (p packedKey) summary(c *snapshotCodec) keySummary {
	p.beginReading(c, maxPackedSummary)
	summary := keySummary{keyRef: p.keyRef}
	summary.code(c)
	return summary
}

func (p packedKey) unpack(c *snapshotCodec) *keyRecord {
	p.beginReading(c, len(p.fields))
	var summary keySummary
	summary.code(c)
	k := &keyRecord{
		homeHash: p.homeHash, hash: p.hash, retention: summary.retention,
		state: summary.state, index: summary.index, remainingMillis: summary.remainingMillis,
	}
	if k.codePacked(c); c.err != nil {
		panic("lease: unpack idempotency key: " + c.err.Error())
	}
	return k
}

// codePacked writes or reads the fields that the summary lacks.
func (k *keyRecord) codePacked(c *snapshotCodec) {
	hasRareFields := k.lastToken != 0 || k.releaseNumber != 0 || k.sendCount != 0 || k.waitMillis != 0 ||
		len(k.notHeldLocks) > 0 || len(k.remoteNamespaces) > 0 || k.startNumber != 0
	c.codeFlags(&k.cancelled, &k.isRepeated, &k.wasReplayed, &k.isInSpare, &k.omitsNotHeld, &k.wasForced, &hasRareFields)
	c.codeNumber(&k.replayRule)
	c.codeBytes(k.bodyHash[:])
	c.codeBytes(k.lease[:])
	c.codeNumber(&k.attemptID.Boot)
	c.codeNumber(&k.attemptID.Number)
	if hasRareFields {
		c.codeNumber(&k.lastToken)
		c.codeNumber(&k.releaseNumber)
		c.codeNumber(&k.sendCount)
		c.codeNumber(&k.waitMillis)
		k.codeSuperseding(c)
		c.codeList(&k.notHeldLocks, (*lockName).codePacked)
		c.codeList(&k.remoteNamespaces, func(namespace *string, c *snapshotCodec) { c.codeText(namespace) })
	}
	c.codeList(&k.lockEntries, func(p **lockEntry, c *snapshotCodec) { c.allocated(p).codePacked(c, k.lease) })
}

func (n *lockName) codePacked(c *snapshotCodec) {
	c.codeText(&n.namespace)
	c.codeText(&n.lock)
}

// codePacked leaves out the lease if it is that of the key, as it is except after a forced release.
func (entry *lockEntry) codePacked(c *snapshotCodec, leaseOfKey ID) {
	hasOtherLease := entry.lease != leaseOfKey
	if c.codeFlags(&hasOtherLease); hasOtherLease {
		c.codeBytes(entry.lease[:])
	} else if c.isReading {
		entry.lease = leaseOfKey
	}
	entry.lock.codePacked(c)
	entry.codeModeAndSlots(c)
	c.codeNumber(&entry.permits)
	c.codeNumber(&entry.permitLimit)
	c.codeNumber(&entry.token)
	c.codeText(&entry.owner)
	codeSigned(c, &entry.grantedAtMillis)
	c.codeList(&entry.metadata, (*metadataPair).code)
}

// code writes the records to a snapshot, or reads them into the table.
func (t *keyTable) code(c *snapshotCodec) {
	if !c.isReading {
		for k := range t.Scan {
			if !c.hasRecord(recordKey, true) {
				break // the writer has failed
			}
			k.code(c)
		}
		return
	}
	for c.hasRecord(recordKey, false) {
		var k keyRecord
		if k.code(c); t.Load(&k) {
			c.failCorrupt("a record of kind %d comes twice", recordKey)
		}
	}
}
