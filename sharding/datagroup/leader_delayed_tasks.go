package datagroup

import (
	"container/heap"
	"time"
)

// maxTasksPerCall bounds the delayed tasks that run together. While another group is unavailable, each ended lease
// with a lock there has a task for its retry.
const maxTasksPerCall = 1024

type delayedTask struct {
	dueAt  time.Duration
	number uint64 // orders the tasks of one moment
	action func()
}

// taskHeap implements heap.Interface. Its first task is due first.
type taskHeap []delayedTask

func (h taskHeap) Len() int       { return len(h) }
func (h taskHeap) Swap(i, j int)  { h[i], h[j] = h[j], h[i] }
func (h *taskHeap) Push(task any) { *h = append(*h, task.(delayedTask)) }

func (h taskHeap) Less(i, j int) bool {
	return h[i].dueAt < h[j].dueAt || h[i].dueAt == h[j].dueAt && h[i].number < h[j].number
}

func (h *taskHeap) Pop() any {
	last := len(*h) - 1
	task := (*h)[last]
	(*h)[last] = delayedTask{}
	*h = (*h)[:last]
	return task
}

func (l *shardLeader) scheduleTask(pause time.Duration, do func()) {
	l.taskCount++
	heap.Push(&l.delayedTasks, delayedTask{dueAt: l.now + pause, number: l.taskCount, action: do})
}

// runDueTasks calls the delayed tasks that are due, and wakes the transactions that have paused
// or waited for long enough.
func (l *shardLeader) runDueTasks() {
	var due []delayedTask
	for len(due) < maxTasksPerCall && len(l.delayedTasks) > 0 && l.delayedTasks[0].dueAt <= l.now {
		due = append(due, heap.Pop(&l.delayedTasks).(delayedTask))
	}
	for _, task := range due {
		task.action()
	}
	l.coordinator.wakeAttempts()
}
