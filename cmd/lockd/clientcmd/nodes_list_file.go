package clientcmd

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"

	"lockd/api"
)

var errListIsLink = errors.New("it is a link or a special file")

// isLeftToOthers reports whether an error of updateAddressFile is normal for a directory that somebody else maintains,
// such as a Secret of Kubernetes. EBUSY is for a file that is mounted into a container.
func isLeftToOthers(err error) bool {
	return errors.Is(err, errListIsLink) || errors.Is(err, errFileIsBusy) || errors.Is(err, fs.ErrPermission) ||
		errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EBUSY)
}

// updateAddressFile applies addressList.follow to the file in a client's directory, and returns the list that it then
// has. Root may run this in the directory of another user, who can change any name in it at any time. So no link is
// followed, and the owner and the permissions are those of the very file that was read.
func updateAddressFile(dir string, nodes *api.NodeAddresses, isAuthority bool) (addressList, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return addressList{}, err
	}
	defer root.Close()
	list, _, err := readAddressFile(root)
	if err != nil {
		return addressList{}, err
	}
	if _, isChanged := list.follow(nodes, isAuthority); !isChanged { // the usual case writes nothing
		return list, nil
	}
	replacement, err := BeginReplacement(root, addressesFileName)
	if err != nil {
		return addressList{}, err
	}
	list, old, err := readAddressFile(root) // another job may have replaced it before this one had the lock
	next, isChanged := list.follow(nodes, isAuthority)
	if err != nil || !isChanged {
		return list, errors.Join(err, replacement.Discard())
	}
	if err := replacement.Write([]byte(next.String()), old); err != nil {
		return addressList{}, errors.Join(err, replacement.Discard())
	}
	return next, replacement.Commit()
}

func readAddressFile(root *os.Root) (addressList, fs.FileInfo, error) {
	info, err := root.Lstat(addressesFileName)
	if err != nil {
		return addressList{}, nil, err
	}
	if !info.Mode().IsRegular() {
		return addressList{}, nil, errListIsLink
	}
	f, err := root.Open(addressesFileName)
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
