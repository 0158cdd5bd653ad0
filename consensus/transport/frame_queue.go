package transport

import (
	"fmt"
	"sync"

	"google.golang.org/grpc/mem"
)

// frameQueue collects records into frames until the sending goroutine takes them. Records
// that are added while a frame is being sent leave together in the next frame, and a
// single record leaves at once.
//
// Frames are numbered from 1, in the order in which they are sent.
type frameQueue struct {
	maxQueuedBytes int // limit of queuedBytes

	mu                 sync.Mutex
	fullFrames         []outgoingFrame // oldest first
	currentFrame       outgoingFrame   // receives the next record; frameBuffer is nil while it is empty
	currentFrameNumber uint64          // number of currentFrame
	lastTakenNumber    uint64          // number of the last frame that was taken
	queuedBytes        int             // in fullFrames and currentFrame
	closed             bool
	wakeSignal         chan struct{} // has one token if a frame may be ready
}

func newFrameQueue(limit int) *frameQueue {
	return &frameQueue{maxQueuedBytes: limit, currentFrameNumber: 1, wakeSignal: make(chan struct{}, 1)}
}

// hasRoomFor reports whether the queue is open and has room for a record of n bytes. The
// caller holds q.mu.
func (q *frameQueue) hasRoomFor(n int) bool {
	return !q.closed && q.queuedBytes+n <= q.maxQueuedBytes
}

// bufferWithRoom returns the buffer to which the caller appends a record of at most n
// bytes. The caller has checked hasRoomFor, and holds q.mu until it has called
// replaceBuffer.
func (q *frameQueue) bufferWithRoom(n int) *[]byte {
	if q.currentFrame.frameBuffer != nil && len(*q.currentFrame.frameBuffer)+n > frameBytes {
		q.fullFrames = append(q.fullFrames, q.currentFrame)
		q.currentFrame = outgoingFrame{}
		q.currentFrameNumber++
	}
	if q.currentFrame.frameBuffer == nil {
		q.currentFrame.frameBuffer = framePool.Get(n)
	}
	return q.currentFrame.frameBuffer
}

// replaceBuffer stores b, the buffer of bufferWithRoom with one more record. The caller
// holds q.mu.
func (q *frameQueue) replaceBuffer(b []byte) {
	q.queuedBytes += len(b) - len(*q.currentFrame.frameBuffer)
	*q.currentFrame.frameBuffer = b
	q.currentFrame.recordCount++
}

// enqueueRecord adds a record. It returns false if the queue is closed or full.
func (q *frameQueue) enqueueRecord(r streamRecord) bool {
	q.mu.Lock()
	ok := q.hasRoomFor(maxRecordHeaderBytes + len(r.payload))
	if ok {
		q.enqueueLocked(r)
	}
	q.mu.Unlock()
	if ok {
		q.wakeSender()
	}
	return ok
}

func (q *frameQueue) enqueueLocked(r streamRecord) {
	q.replaceBuffer(appendRecord(*q.bufferWithRoom(maxRecordHeaderBytes + len(r.payload)), r))
}

func (q *frameQueue) wakeSender() {
	select {
	case q.wakeSignal <- struct{}{}:
	default:
	}
}

// takeFrame moves the oldest frame into f, and returns false if there is none.
func (q *frameQueue) takeFrame(f *outgoingFrame) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case len(q.fullFrames) > 0:
		*f = q.fullFrames[0]
		q.fullFrames[0] = outgoingFrame{}
		q.fullFrames = q.fullFrames[1:]
		q.lastTakenNumber++
	case q.currentFrame.frameBuffer != nil:
		*f = q.currentFrame
		q.currentFrame = outgoingFrame{}
		q.lastTakenNumber = q.currentFrameNumber
		q.currentFrameNumber++
	default:
		return false
	}
	q.queuedBytes -= len(*f.frameBuffer)
	return true
}

// close closes the queue and returns the number of records that were not taken.
func (q *frameQueue) close() (left int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closeLocked()
}

func (q *frameQueue) closeLocked() (left int) {
	for _, f := range q.fullFrames {
		left += f.recordCount
	}
	left += q.currentFrame.recordCount
	q.fullFrames, q.currentFrame, q.queuedBytes, q.closed = nil, outgoingFrame{}, 0, true
	return left
}

// New buffers have newFrameBytes, because gRPC does not return buffers below about 1 KiB
// to their pool. Buffers above keepFrameBytes are not reused.
const (
	newFrameBytes  = 4 << 10
	keepFrameBytes = 2 * frameBytes
)

// outgoingFrame is a frame to be sent. SendMsg takes over its buffer, and returns the
// buffer to framePool after the write.
type outgoingFrame struct {
	frameBuffer *[]byte
	// recordCount is the number of records in the frame.
	recordCount int
}

// incomingFrame receives a frame from RecvMsg. The next RecvMsg overwrites data; a caller
// that keeps data must set the field to nil first.
type incomingFrame struct {
	data []byte
}

// rawCodec passes frames through gRPC without encoding. A protobuf message with bytes
// fields would copy each payload twice more.
type rawCodec struct{}

func (rawCodec) Name() string { return "lockd-raw" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	f, ok := v.(*outgoingFrame)
	if !ok {
		return nil, fmt.Errorf("transport: cannot send a %T", v)
	}
	buf := f.frameBuffer
	f.frameBuffer = nil
	return mem.BufferSlice{mem.NewBuffer(buf, framePool)}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	f, ok := v.(*incomingFrame)
	if !ok {
		return fmt.Errorf("transport: cannot receive into a %T", v)
	}
	n := data.Len()
	if cap(f.data) < n || cap(f.data) > keepFrameBytes {
		f.data = make([]byte, n)
	}
	f.data = f.data[:n]
	data.CopyTo(f.data)
	return nil
}

// framePool contains the buffers of sent frames.
var framePool = &bufferPool{sync.Pool{New: func() any {
	b := make([]byte, 0, newFrameBytes)
	return &b
}}}

type bufferPool struct{ pool sync.Pool }

// Get returns an empty buffer with room for at least n bytes.
func (p *bufferPool) Get(n int) *[]byte {
	b := p.pool.Get().(*[]byte)
	if cap(*b) < n {
		*b = make([]byte, 0, n)
	}
	return b
}

// Put returns a buffer to the pool. The caller must not use it any more.
func (p *bufferPool) Put(b *[]byte) {
	if cap(*b) > keepFrameBytes {
		return
	}
	*b = (*b)[:0]
	p.pool.Put(b)
}

// messageQueue contains the raft messages that wait for a link.
type messageQueue struct {
	*frameQueue // its mu also guards lastQueuedCommit

	lastQueuedCommit uint64
}

// enqueueMessages queues the messages for which there is room, and returns the number of
// dropped ones. It then adds commit, this node's last durable commit, if that has
// changed.
func (q *messageQueue) enqueueMessages(msgs []GroupMessage, commit uint64) (dropped int) {
	q.mu.Lock()
	for i := range msgs {
		m := &msgs[i]
		size := m.Message.Size()
		need := maxRecordHeaderBytes + size
		if need > maxRecordBytes || !q.hasRoomFor(need) {
			dropped++
			continue
		}
		b, err := appendMessage(*q.bufferWithRoom(need), m.Group, &m.Message, size)
		if err != nil {
			dropped++
			continue
		}
		q.replaceBuffer(b)
	}
	if commit != q.lastQueuedCommit && q.hasRoomFor(maxCommitBytes) {
		q.lastQueuedCommit = commit
		q.replaceBuffer(appendCommit(*q.bufferWithRoom(maxCommitBytes), commit))
	}
	q.mu.Unlock()
	q.wakeSender()
	return dropped
}
