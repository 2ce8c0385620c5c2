//! [`SecretFile`]: a file with a path that only this user can read, and that ends with its value. When its content is replaced, a
//! reader sees either the old or the new one.

#[cfg(target_os = "linux")]
pub(crate) use in_memory::SecretFile;
#[cfg(not(target_os = "linux"))]
pub(crate) use on_disk::SecretFile;

/// A full disk does not affect it.
#[cfg(target_os = "linux")]
mod in_memory {
    use crate::Error;
    use rustix::fs::{MemfdFlags, memfd_create};
    use rustix::io::{DupFlags, dup3};
    use std::fs::File;
    use std::io::{self, Write as _};
    use std::os::fd::{AsRawFd as _, OwnedFd};
    use std::path::PathBuf;

    pub(crate) struct SecretFile(OwnedFd);

    impl SecretFile {
        pub(crate) fn new(content: &str) -> io::Result<Self> {
            let mut file = File::from(memfd_create("tls", MemfdFlags::CLOEXEC)?);
            file.write_all(content.as_bytes())?;
            Ok(Self(file.into()))
        }

        pub(crate) fn replace(&mut self, content: &str) -> Result<(), Error> {
            let replaced =
                Self::new(content).and_then(|new| Ok(dup3(new.0, &mut self.0, DupFlags::CLOEXEC)?));
            replaced.map_err(Error::of_file(&self.path()))
        }

        pub(crate) fn path(&self) -> PathBuf {
            format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
        }
    }
}

#[cfg(any(test, not(target_os = "linux")))]
mod on_disk {
    use crate::Error;
    use std::io::{self, Write as _};
    use std::path::PathBuf;
    use tempfile::{NamedTempFile, TempPath};

    pub(crate) struct SecretFile(TempPath);

    impl SecretFile {
        pub(crate) fn new(content: &str) -> io::Result<Self> {
            let mut file = NamedTempFile::new()?;
            file.write_all(content.as_bytes())?;
            Ok(Self(file.into_temp_path()))
        }

        pub(crate) fn replace(&mut self, content: &str) -> Result<(), Error> {
            Self::new(content)
                .and_then(|new| Ok(new.0.persist(&self.0)?))
                .map_err(Error::of_file(&self.0))
        }

        pub(crate) fn path(&self) -> PathBuf {
            self.0.to_path_buf()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    #[test]
    fn a_file_on_disk_is_private_keeps_its_path_and_is_deleted() {
        let mut file = super::on_disk::SecretFile::new("old").unwrap();
        let path = file.path();
        file.replace("new").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(path.metadata().unwrap().mode() & 0o077, 0);
        drop(file);
        assert!(!path.exists());
    }
}
