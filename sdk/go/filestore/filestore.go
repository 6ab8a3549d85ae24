// Package filestore keeps a client's outbox and recent views in a file, so that they survive a restart or a power failure.
package filestore

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"tigerchat"
)

const lockTimeout = time.Second

var (
	bucket      = []byte("outbox")
	viewsBucket = []byte("views")
)

// ErrInUse means that another process, or another [Store] in this one, has the file open.
var ErrInUse = errors.New("the file is in use")

// Store is a [tigerchat.ViewStore] in a bbolt file, which is not encrypted.
type Store struct {
	db   *bbolt.DB
	file *os.File
	// reading keeps Scrub from overwriting a page that a load still uses.
	reading sync.RWMutex
}

var _ tigerchat.ViewStore = (*Store)(nil)

// Open opens the file, or creates it with access for its owner only. Close the store after its client.
func Open(path string) (*Store, error) {
	var file *os.File
	openFile := func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		file, err = os.OpenFile(name, flag, mode)
		return file, err
	}

	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: lockTimeout, OpenFile: openFile})
	if errors.Is(err, bolterrors.ErrTimeout) {
		err = ErrInUse
	}
	if err == nil {
		err = db.Update(func(tx *bbolt.Tx) error {
			_, err := tx.CreateBucketIfNotExists(bucket)
			if err == nil {
				_, err = tx.CreateBucketIfNotExists(viewsBucket)
			}
			return err
		})
		if err == nil {
			return &Store{db: db, file: file}, nil
		}
		db.Close()
	}
	return nil, fmt.Errorf("tigerchat: opening the outbox %s: %w", path, err)
}

// Close releases the file.
func (s *Store) Close() error { return s.db.Close() }

// Load implements [tigerchat.Store].
func (s *Store) Load(context.Context) (messages []tigerchat.Message, err error) {
	s.reading.RLock()
	defer s.reading.RUnlock()
	err = s.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucket).ForEach(func(_, value []byte) error {
			messages = append(messages, tigerchat.Message{})
			return json.Unmarshal(value, &messages[len(messages)-1])
		})
	})
	return messages, err
}

// Put implements [tigerchat.Store].
func (s *Store) Put(_ context.Context, message tigerchat.Message) error {
	value, err := json.Marshal(message)
	if err != nil {
		return err
	}
	return s.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucket).Put(key(message.ID), value) })
}

// Delete implements [tigerchat.Store].
func (s *Store) Delete(_ context.Context, id uint64) error {
	return s.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucket).Delete(key(id)) })
}

// LoadViews implements [tigerchat.ViewStore].
func (s *Store) LoadViews(context.Context) (map[string][]byte, error) {
	s.reading.RLock()
	defer s.reading.RUnlock()
	views := map[string][]byte{}
	err := s.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(viewsBucket).ForEach(func(name, value []byte) error {
			views[string(name)] = bytes.Clone(value)
			return nil
		})
	})
	return views, err
}

// PutViews implements [tigerchat.ViewStore].
func (s *Store) PutViews(_ context.Context, views map[string][]byte) error {
	return s.db.Update(func(tx *bbolt.Tx) (err error) {
		for name, value := range views {
			if value == nil {
				err = tx.Bucket(viewsBucket).Delete([]byte(name))
			} else {
				err = tx.Bucket(viewsBucket).Put([]byte(name), value)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// Scrub implements [tigerchat.ViewStore]. It overwrites the file's free pages with zeros.
func (s *Store) Scrub(context.Context) error {
	s.reading.Lock()
	defer s.reading.Unlock()

	// Without readers, a new transaction may write to every free page, so a crash here loses nothing.
	return s.db.Update(func(tx *bbolt.Tx) error {
		zeros := make([]byte, s.db.Info().PageSize)
		for id := 0; ; id++ {
			page, err := tx.Page(id)
			if page == nil {
				return err
			}
			if page.Type == "free" {
				if _, err := s.file.WriteAt(zeros, int64(id)*int64(len(zeros))); err != nil {
					return err
				}
			}
		}
	})
}

func key(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }
