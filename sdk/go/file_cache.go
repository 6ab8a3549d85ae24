package tigerchat

// The checked files that a client keeps in memory, by their digests.
//
// Invariant: the cache grants no access. A download uses it only after the server has agreed.

import (
	"bytes"
	"slices"
	"sync"
)

const (
	cachedBytesMax = 64 << 20
	cachedFilesMax = 1000
)

// cachedFile has the attachment under which the content was last read.
type cachedFile struct {
	room    string
	seq     uint64
	id      string
	sha256  string
	content []byte
}

// fileCache is nil for an [Admin], which learns of no erasure.
type fileCache struct {
	mu sync.Mutex
	// files begins with the least recently used.
	files    []cachedFile
	isClosed bool
}

// get returns bytes that the caller must not change, or nil.
func (c *fileCache) get(file Attachment) []byte {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, kept := range c.files {
		if kept.sha256 == file.SHA256 && int64(len(kept.content)) == file.Size {
			return kept.content
		}
	}
	return nil
}

// put returns the content as a slice that the caller may change.
func (c *fileCache) put(file cachedFile) []byte {
	if c == nil || len(file.content) > cachedBytesMax {
		return file.content
	}
	own := bytes.Clone(file.content)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosed {
		return own
	}

	c.files = append(slices.DeleteFunc(c.files, func(kept cachedFile) bool { return kept.sha256 == file.sha256 }), file)
	size := 0
	for _, kept := range c.files {
		size += len(kept.content)
	}
	for size > cachedBytesMax || len(c.files) > cachedFilesMax {
		size -= len(c.files[0].content)
		c.files = slices.Delete(c.files, 0, 1)
	}
	return own
}

func (c *fileCache) drop(matches func(cachedFile) bool) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.files = slices.DeleteFunc(c.files, matches)
}

func (c *fileCache) dropID(id string) { c.drop(func(kept cachedFile) bool { return kept.id == id }) }

// onEvent drops the files of an erased message, and those that an edit leaves out.
func (c *fileCache) onEvent(room string, event *Event) {
	seq := event.erasedSeq()
	if event.Kind == KindEdit {
		seq = event.Parent
	}
	if seq != 0 {
		c.drop(func(kept cachedFile) bool {
			return kept.room == room && kept.seq == seq && !bytes.Contains(event.Body, []byte(kept.id))
		})
	}
}

func (c *fileCache) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.files = nil
	c.isClosed = true
}
