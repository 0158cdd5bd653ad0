package connect

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"

	"lockd/api"
)

var errListIsLink = errors.New("it is a link or a special file")

// isLeftToOthers reports whether an error of UpdateAddressFile is normal for a directory that somebody else maintains,
// such as a Secret of Kubernetes. EBUSY is for a file that is mounted into a container.
func isLeftToOthers(err error) bool {
	return errors.Is(err, errListIsLink) || errors.Is(err, errFileIsBusy) || errors.Is(err, fs.ErrPermission) ||
		errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EBUSY)
}

// UpdateAddressFile applies addressList.follow to the file in a client's directory, and returns the hosts that it then
// lists. Root may run this in the directory of another user, who can change any name in it at any time. So no link is
// followed, and the owner and the permissions are those of the very file that was read.
func UpdateAddressFile(dir string, nodes *api.NodeAddresses, isAuthority bool) (hosts []string, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	list, _, err := readAddressFile(root)
	if err != nil {
		return nil, err
	}
	if _, isChanged := list.follow(nodes, isAuthority); !isChanged { // the usual case writes nothing
		return list.hosts(), nil
	}
	replacement, err := BeginReplacement(root, AddressesFileName)
	if err != nil {
		return nil, err
	}
	list, old, err := readAddressFile(root) // another job may have replaced it before this one had the lock
	next, isChanged := list.follow(nodes, isAuthority)
	if err != nil || !isChanged {
		return list.hosts(), errors.Join(err, replacement.Discard())
	}
	if err := replacement.Write([]byte(next.String()), old); err != nil {
		return nil, errors.Join(err, replacement.Discard())
	}
	return next.hosts(), replacement.Commit()
}

func readAddressFile(root *os.Root) (addressList, fs.FileInfo, error) {
	info, err := root.Lstat(AddressesFileName)
	if err != nil {
		return addressList{}, nil, err
	}
	if !info.Mode().IsRegular() {
		return addressList{}, nil, errListIsLink
	}
	f, err := root.Open(AddressesFileName)
	if err != nil {
		return addressList{}, nil, err
	}
	defer f.Close() // it is only read
	if info, err = f.Stat(); err != nil {
		return addressList{}, nil, err
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return addressList{}, nil, err
	}
	list, err := parseAddressList(string(text))
	return list, info, err
}
