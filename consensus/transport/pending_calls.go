package transport

// pendingCalls contains the queued and the sent requests of a link that have no answer
// yet.
type pendingCalls struct {
	*frameQueue // its mu also guards callsByID and lastCallID

	callsByID  map[uint64]pendingCall
	lastCallID uint64

	handlePong func(streamRecord)
}

type pendingCall struct {
	frameNumber uint64 // number of the frame with the request
	done        func([]byte, error)
}

func newPendingCalls(pong func(streamRecord)) *pendingCalls {
	return &pendingCalls{frameQueue: newFrameQueue(maxRequestBytes), callsByID: make(map[uint64]pendingCall), handlePong: pong}
}

// startCall queues a request. If it returns an error, done is never called.
func (c *pendingCalls) startCall(payload []byte, done func([]byte, error)) (cancel func(), err error) {
	need := maxRecordHeaderBytes + len(payload)
	if need > maxRecordBytes {
		return nil, ErrTooLarge
	}
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil, ErrUnreachable
	}
	if len(c.callsByID) >= maxPendingCalls || !c.hasRoomFor(need) {
		c.mu.Unlock()
		return nil, ErrOverloaded
	}
	c.lastCallID++
	id := c.lastCallID
	c.enqueueLocked(streamRecord{kind: kindRequest, id: id, payload: payload})
	c.callsByID[id] = pendingCall{frameNumber: c.currentFrameNumber, done: done}
	c.mu.Unlock()
	c.wakeSender()
	return func() { c.cancelCall(id) }, nil
}

// cancelCall abandons a call that has no answer yet. The cancel record is queued even if
// the queue is full, so that the server does not continue a useless request. There are at
// most as many cancel records as calls.
func (c *pendingCalls) cancelCall(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.callsByID[id]; ok {
		delete(c.callsByID, id)
		c.enqueueLocked(streamRecord{kind: kindCancel, id: id})
		c.wakeSender()
	}
}

// handleReplies ends the calls that are answered in a frame. Answers to abandoned calls
// are ignored.
func (c *pendingCalls) handleReplies(frame []byte) error {
	for len(frame) > 0 {
		r, rest, err := cutRecord(frame)
		if err != nil {
			return err
		}
		frame = rest
		switch r.kind {
		case kindReply:
			c.endCall(r.id, r.payload, nil)
		case kindLostReply:
			c.endCall(r.id, nil, ErrLinkLost)
		case kindPong:
			c.handlePong(r)
		default:
			return errBadKind
		}
	}
	return nil
}

// endCall removes a call and passes the answer to it, unless the call was abandoned.
func (c *pendingCalls) endCall(id uint64, answer []byte, err error) {
	c.mu.Lock()
	call, ok := c.callsByID[id]
	delete(c.callsByID, id)
	c.mu.Unlock()
	if ok {
		call.done(answer, err)
	}
}

// close fails all pending calls. A request in a frame that was taken may have arrived;
// all others have certainly not.
func (c *pendingCalls) close() {
	c.mu.Lock()
	c.closeLocked()
	taken, waiting := c.lastTakenNumber, c.callsByID
	c.callsByID = nil
	c.mu.Unlock()
	for _, call := range waiting {
		if call.frameNumber <= taken {
			call.done(nil, ErrLinkLost)
		} else {
			call.done(nil, ErrUnreachable)
		}
	}
}
