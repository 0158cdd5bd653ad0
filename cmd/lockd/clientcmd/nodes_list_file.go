package clientcmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"lockd/api"
	"lockd/internal/platform"
)

const (
	// addressesPartName is the next version of the file "addresses". It is also the lock of the jobs that share the
	// directory: whoever has created it may replace the file. Otherwise an older list could overwrite a newer one.
	addressesPartName = addressesFileName + ".part"
	// abandonedPartAge is the age at which such a file counts as left behind by a crash.
	abandonedPartAge = time.Minute
)

var (
	errListIsLink = errors.New("it is a link or a special file")
	errListIsBusy = errors.New("another process is updating it")
)

// isLeftToOthers reports whether an error of updateAddressFile is normal for a directory that somebody else maintains,
// such as a Secret of Kubernetes. EBUSY is for a file that is mounted into a container.
func isLeftToOthers(err error) bool {
	return errors.Is(err, errListIsLink) || errors.Is(err, errListIsBusy) || errors.Is(err, fs.ErrPermission) ||
		errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EBUSY)
}

// updateAddressFile applies addressList.follow to the file in a client's directory, and returns the list that it then
// has. The file is replaced in one step, and keeps its owner and its permissions.
//
// Root may run this in the directory of another user, who can change any name in it at any time. So no link is
// followed out of the directory, and the owner and the permissions are those of the very file that was read.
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
	part, err := createAddressPart(root)
	if err != nil {
		return addressList{}, err
	}
	list, old, err := readAddressFile(root) // another job may have replaced it before this one had the lock
	next, isChanged := list.follow(nodes, isAuthority)
	if err != nil || !isChanged {
		return list, errors.Join(err, part.Close(), root.Remove(addressesPartName))
	}
	_, err = part.WriteString(next.String())
	if err = errors.Join(err, copyAccess(part, old, filepath.Join(dir, addressesFileName)), part.Sync(), part.Close()); err == nil {
		err = root.Rename(addressesPartName, addressesFileName)
	}
	if err != nil {
		return addressList{}, errors.Join(err, root.Remove(addressesPartName))
	}
	return next, nil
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

func createAddressPart(root *os.Root) (*os.File, error) {
	if info, err := root.Lstat(addressesPartName); err == nil && time.Since(info.ModTime()).Abs() > abandonedPartAge {
		if err := root.Remove(addressesPartName); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	part, err := root.OpenFile(addressesPartName, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil, errListIsBusy
	}
	return part, err
}

// copyAccess gives a new file the owner, the group and the permissions of the old one at path.
func copyAccess(f *os.File, old fs.FileInfo, path string) error {
	if !platform.HasFileModes {
		return nil
	}
	user, group := platform.FileOwner(old)
	mode := old.Mode().Perm()
	err := f.Chown(user, group)
	// "chown -R USER" leaves root's group, which that user cannot give to a file. It matters only if it has rights.
	if hasGroupRights := mode>>3&7 != mode&7; errors.Is(err, fs.ErrPermission) && !hasGroupRights {
		err = f.Chown(user, -1)
	}
	if err != nil {
		return fmt.Errorf("keep its owner: %w", err)
	}
	if err := copyACL(f, path); err != nil {
		return err
	}
	return f.Chmod(mode)
}
