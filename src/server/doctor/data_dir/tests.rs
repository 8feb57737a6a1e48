//! Judgements of data directories.

use std::os::unix::fs::{PermissionsExt as _, symlink};

use super::super::finding::Level;
use super::*;

const EXT4: i64 = 0xef53;

fn state() -> DirState {
    DirState {
        dir: "/data/node1".into(),
        existing: "/data/node1".into(),
        permissions: Ok((0o040_700, 7)),
        foreign_file: None,
        writable: true,
        user: 7,
        file_system: EXT4,
        in_memory: false,
        has_discard: false,
        read_ahead: Some(128 << 10),
        space: (80 << 30, 100 << 30),
    }
}

fn levels(state: &DirState) -> [Level; 4] {
    let levels: Vec<_> = judge(state, 512).iter().map(|finding| finding.level).collect();
    levels.try_into().unwrap()
}

#[test]
fn a_good_directory_is_ok() {
    assert_eq!(levels(&state()), [Level::Ok; 4]);
    let to_be_made = DirState { permissions: Err(ErrorKind::NotFound), ..state() };
    assert_eq!(levels(&to_be_made), [Level::Ok; 4]);
}

#[test]
fn an_unwritable_directory_is_a_problem() {
    for state in [
        DirState { permissions: Err(ErrorKind::NotFound), writable: false, ..state() },
        DirState { permissions: Err(ErrorKind::PermissionDenied), ..state() },
        DirState { writable: false, ..state() },
        DirState { foreign_file: Some(("/data/node1/log/LOCK".into(), 0)), ..state() },
    ] {
        assert_eq!(levels(&state)[0], Level::Problem, "{state:?}");
    }
}

#[test]
fn a_directory_that_all_users_can_read_is_a_warning() {
    let open = DirState { permissions: Ok((0o040_755, 7)), ..state() };
    assert_eq!(levels(&open)[0], Level::Warning);
    assert_eq!(judge(&open, 512)[0].remedy.as_deref(), Some("`chmod 700 /data/node1`"));
    let group = DirState { permissions: Ok((0o040_750, 7)), ..state() };
    assert_eq!(levels(&group)[0], Level::Ok);
}

#[test]
fn a_file_system_in_memory_is_a_problem() {
    for file_system in [TMPFS, RAMFS] {
        assert_eq!(levels(&DirState { file_system, ..state() })[1], Level::Problem);
    }
    assert_eq!(levels(&DirState { file_system: OVERLAY, ..state() })[1], Level::Warning);
    let overlay = DirState { file_system: OVERLAY, in_memory: true, ..state() };
    assert_eq!(levels(&overlay)[1], Level::Problem);
    assert_eq!(levels(&DirState { file_system: NFS, ..state() })[1], Level::Warning);
}

#[test]
fn free_space_is_judged_by_the_reserve() {
    let with = |free_mib: u64, all_mib: u64| DirState {
        space: (free_mib << 20, all_mib << 20),
        ..state()
    };
    assert_eq!(levels(&with(600, 5_120))[2], Level::Problem, "the reserve and a quarter");
    assert_eq!(levels(&with(700, 5_120))[2], Level::Warning);
    assert_eq!(levels(&with(2_000, 5_120))[2], Level::Ok);
    assert_eq!(levels(&with(90, 500))[2], Level::Warning, "a tenth of a small disk is reserved");
    assert_eq!(levels(&with(9_000, 100_000))[2], Level::Warning, "less than a tenth");
}

#[test]
fn inspects_existing_and_missing_directories() {
    let dir = tempfile::tempdir().unwrap();
    let canonical = fs::canonicalize(dir.path()).unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o710)).unwrap();
    let state = inspect(dir.path());
    assert_eq!(state.permissions.map(|(mode, _)| mode & 0o777), Ok(0o710));
    assert_eq!((state.writable_dir(), state.foreign_file.is_none()), (Some(&*canonical), true));
    assert!(state.space.0 > 0 && state.space.0 <= state.space.1);
    let none = dir.path().join("a/b");
    let state = inspect(&none);
    assert_eq!((state.permissions, &*state.existing), (Err(ErrorKind::NotFound), &*canonical));
}

#[test]
fn the_discard_option_is_a_warning() {
    let has_discard = DirState { has_discard: true, ..state() };
    assert_eq!(levels(&has_discard)[1], Level::Warning);
    assert!(judge(&has_discard, 512)[1].remedy.as_deref().unwrap().contains("fstrim"));
}

#[test]
fn a_large_read_ahead_is_a_warning() {
    let reads = |ahead| DirState { read_ahead: Some(ahead), ..state() };
    assert_eq!(levels(&reads(1 << 20))[3], Level::Ok);
    assert_eq!(levels(&reads(8 << 20))[3], Level::Warning);
    let far = judge(&reads(8 << 20), 512).pop().unwrap();
    assert_eq!(far.says, "the disk of /data/node1 reads 8.00 MiB ahead");
    assert!(far.remedy.unwrap().contains("--setra"));
    assert_eq!(
        judge(&DirState { read_ahead: None, ..state() }, 512).len(),
        3,
        "no finding without a value"
    );
}

#[test]
fn finds_the_read_ahead_of_a_mount() {
    let sys = tempfile::tempdir().unwrap();
    let (disk, devices) = (sys.path().join("devices/sda"), sys.path().join("dev/block"));
    for dir in [&disk.join("queue"), &disk.join("sda1"), &devices] {
        fs::create_dir_all(dir).unwrap();
    }
    fs::write(disk.join("queue/read_ahead_kb"), "128\n").unwrap();
    symlink("../../devices/sda", devices.join("8:0")).unwrap();
    symlink("../../devices/sda/sda1", devices.join("8:1")).unwrap();
    let ahead = |device: &str| {
        let mount = format!("27 1 {device} / /data rw - ext4 /dev/x rw");
        read_ahead_of(&devices, &mount)
    };
    assert_eq!(ahead("8:0"), Some(128 << 10), "a whole disk");
    assert_eq!(ahead("8:1"), Some(128 << 10), "a partition has it from its disk");
    assert_eq!(ahead("0:27"), None, "no disk");
}

#[test]
fn finds_the_read_ahead_of_this_systems_disks() {
    let disks = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    // The read-ahead of loop devices may change at any time, because other tests use them.
    let lasting = disks.filter(|disk| !disk.file_name().to_string_lossy().starts_with("loop"));
    let known = lasting.filter_map(|disk| {
        let kib = fs::read_to_string(disk.path().join("queue/read_ahead_kb")).ok()?;
        let device = fs::read_to_string(disk.path().join("dev")).ok()?;
        Some((device.trim().to_owned(), kib.trim().parse::<u64>().ok()? << 10))
    });
    for (device, ahead) in known {
        let mount = format!("27 1 {device} / /data rw - ext4 /dev/x rw");
        assert_eq!(read_ahead_of(Path::new(DEVICES), &mount), Some(ahead), "{device}");
    }
}

#[test]
fn parses_mount_options() {
    let mounts = "\
22 1 0:1 / / rw - overlay overlay rw,lowerdir=/l,upperdir=/up,workdir=/w
23 22 0:2 / /data rw,noatime shared:1 - ext4 /dev/sda1 rw,discard,errors=remount-ro
24 22 0:3 / /srv rw - btrfs /dev/sdb1 rw,discard=async,space_cache=v2
";
    let of = |existing: &str| mount_of(mounts, Path::new(existing)).unwrap();
    assert_eq!(upper_dir_of(of("/var/lib")), Some("/up"));
    assert_eq!(upper_dir_of(of("/data/node1")), None);
    let has_discard = |existing| options_of(of(existing)).any(|option| option == "discard");
    assert!(has_discard("/data/node1"));
    assert!(
        !has_discard("/srv/node1") && !has_discard("/database"),
        "not at once; another directory"
    );
}
