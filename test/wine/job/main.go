// Command job is the Windows program that the tests run under lockd.exe, or as its parent:
//
//	job exit STATUS [ARGUMENT...]   prints its fencing token and the arguments
//	job tree ADDRESS                starts a worker, and waits for it
//	job orphan ADDRESS              starts a worker, and exits
//	job worker ADDRESS              survives Ctrl-Break, and echoes a TCP connection until that is closed
//	job pipes COMMAND...            relays its input and output through pipes of Windows, and reports the output's end
//	job merged-pipes COMMAND...     likewise, with one pipe for both outputs of the command
package main

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
)

func main() {
	err := run(os.Args[1], os.Args[2:])
	if exit, hasExited := errors.AsType[*exec.ExitError](err); hasExited {
		os.Exit(exit.ExitCode())
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run(mode string, args []string) error {
	switch mode {
	case "exit":
		status, err := strconv.Atoi(args[0])
		if err != nil {
			return err
		}
		fmt.Printf("%s %q\n", os.Getenv("LOCKD_FENCING_TOKEN"), args[1:])
		os.Exit(status)
	case "tree":
		return exec.Command(os.Args[0], "worker", args[0]).Run()
	case "orphan":
		return exec.Command(os.Args[0], "worker", args[0]).Start()
	case "worker":
		return work(args[0])
	case "pipes", "merged-pipes":
		return relay(exec.Command(args[0], args[1:]...), mode == "merged-pipes")
	}
	return fmt.Errorf("unknown mode %q", mode)
}

func work(address string) error {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGINT, syscall.SIGTERM)
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	_, err = io.Copy(conn, conn)
	return err
}

// relay is needed because a pipe that wine inherits from Linux does not behave like one of Windows.
func relay(cmd *exec.Cmd, mergesOutputs bool) error {
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	cmd.Stderr = io.MultiWriter(os.Stderr) // not a file, so the command gets a pipe
	if mergesOutputs {
		cmd.Stderr = cmd.Stdout
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { // ends with the process
		_, err := io.Copy(in, os.Stdin)
		if err := errors.Join(err, in.Close()); err != nil {
			log.Print(err)
		}
	}()
	if _, err := io.Copy(os.Stdout, out); err != nil {
		return err
	}
	fmt.Println("end of output")
	return cmd.Wait()
}
